"""X.509 commands: `authenticate` with a client certificate, and `rotateCertificates`."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.certificates import Certificate, name_of
from psdb_server.auth import scram
from psdb_server.auth.accounts import EXTERNAL, Name
from psdb_server.auth.login import log_failure, log_in
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_wire.states import PeerKind
from psdb_world.network.tls import TlsError

MECHANISM: Final = "MONGODB-X509"


async def authenticate(request: Request) -> Reply:
    """Authenticate a user of `$external`, or a server of the cluster."""
    mechanism = request.args["mechanism"]
    if mechanism != MECHANISM:
        reason = f"Received authentication for mechanism {mechanism} which is not enabled"
        log_failure(request, Name(request.db, ""), reason)
        raise scram.failed()
    return await log_in_by_certificate(request, request.db, request.body.get("user"))


async def log_in_by_certificate(request: Request, db: Any, user: Any) -> Document:
    """Authenticate with the connection's certificate.

    `db` must be `$external`. `user`, if given, must equal the certificate's subject.
    """
    certificate = request.connection.certificate
    name = "" if certificate is None else name_of(certificate.subject)
    try:
        if db != EXTERNAL:
            raise MongoError(
                Code.PROTOCOL_ERROR, "X.509 authentication must always use the $external database."
            )
        if certificate is None or user not in (None, "", name):
            raise scram.failed()
        if not _is_member(request, certificate):
            if not request.node.parameters.allows_mechanism(MECHANISM):
                raise scram.failed()
            await _log_in_user(request, Name(EXTERNAL, name))
    except MongoError as error:
        log_failure(request, Name(str(db), name), error.message)
        raise
    return {"dbname": EXTERNAL, "user": name}


def _is_member(request: Request, certificate: Certificate) -> bool:
    """Return whether the certificate is a cluster member's, and if so mark the connection."""
    tls = request.node.world.tls
    if tls is None or not tls.is_member(certificate.subject):
        return False
    if not tls.accepts_x509:
        raise scram.failed()
    request.connection.set_peer_kind(PeerKind.SERVER)
    return True


async def _log_in_user(request: Request, name: Name) -> None:
    document = await request.node.accounts.document(name)
    if document is None:
        raise MongoError(
            Code.USER_NOT_FOUND, f'Could not find user "{name.name}" for db "{EXTERNAL}"'
        )
    await log_in(request, name, document)


async def rotate(request: Request) -> Reply:
    """Reload the certificate files for new connections."""
    tls = request.node.world.tls
    if tls is None:
        raise MongoError(Code.INVALID_SSL_CONFIGURATION, "no TLS is configured")
    try:
        tls.rotate(request.node.world.clock.now_ms())
    except TlsError as error:
        raise MongoError(Code.INVALID_SSL_CONFIGURATION, str(error)) from None
    request.log.bind(component="NETWORK").info(
        4913400,
        "Successfully rotated X509 certificates.",
        message=request.args.get("message", ""),
        subject=name_of(tls.certificate.subject),
    )
    return {}


COMMANDS = (bind("authenticate", authenticate), bind("rotateCertificates", rotate))
