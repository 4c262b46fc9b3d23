"""The accepting side of key-file authentication between servers. See `psdb_wire.handshake`."""

from __future__ import annotations

from typing import Final

from bson.binary import Binary
from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import CHECKS
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_wire import protocol
from psdb_wire.handshake import NONCE_BYTES, check_proofs, keys_of
from psdb_wire.states import PeerKind

_LOG_INTERVAL_SECONDS: Final = 60.0


def greet_peer(request: Request) -> Document:
    """Handle a `hello` with `internalClient`, and return the fields for its reply."""
    connection, client = request.connection, request.args["internalClient"]
    fields: Document = {}
    # Every server sends a nonce. A tool or a test that only claims to be one states no protocol.
    if protocol.FIELD in client or "clusterNonce" in request.args:
        protocol.check(client)
        fields |= protocol.STATEMENT
    claimed = client.get("clusterId")
    connection.cluster_id = claimed if type(claimed) is ObjectId else None
    process_id = client.get("processId")
    connection.process_id = process_id if type(process_id) is str else ""
    return fields | _challenge(request)


def _challenge(request: Request) -> Document:
    """Return the challenge for a peer, or accept one that needs to prove no key."""
    world, connection = request.node.world, request.connection
    if not keys_of(world):
        by_certificate = world.tls is not None and world.tls.accepts_x509
        # With access control on, an unverified claim would bypass all authorization.
        if not request.node.enforces_auth and not by_certificate:
            connection.set_peer_kind(PeerKind.SERVER)
        return {}
    if world.accepts_keyless_members and not request.args.get("clusterKey"):
        connection.set_peer_kind(PeerKind.SERVER)
        return {}
    nonce = request.args.get("clusterNonce", b"")
    if len(nonce) != NONCE_BYTES:
        return {}  # not a server
    challenge = world.secrets(NONCE_BYTES)
    connection.challenge = bytes(nonce) + challenge
    return {"clusterNonce": Binary(challenge)}


async def login(request: Request) -> Reply:
    """Mark the peer as a server if it proves a cluster key. Raises AuthenticationFailed (18)."""
    world, connection = request.node.world, request.connection
    proofs = [CHECKS["binary"](proof, "_psdbLogin.proofs") for proof in request.args["proofs"]]
    nonces, connection.challenge = connection.challenge, b""
    server_proof = check_proofs(keys_of(world), nonces, proofs) if nonces else None
    if server_proof is None:
        one_key = not keys_of(world) or not proofs
        reason = "only one of the two servers has a key" if one_key else "the servers' keys differ"
        _log_rejection(request, reason)
        raise MongoError(Code.AUTHENTICATION_FAILED, f"Authentication failed: {reason}")
    connection.set_peer_kind(PeerKind.SERVER)
    return {"proof": Binary(server_proof)}


def _log_rejection(request: Request, reason: str) -> None:
    """Log a rejected peer, at most once a minute because servers retry continuously."""
    node, now = request.node, request.node.world.clock.monotonic()
    if now >= node.next_rejection_log:
        node.next_rejection_log = now + _LOG_INTERVAL_SECONDS
        request.log.bind(component="ACCESS").warning(
            20249,
            "Authentication failed",
            mechanism="keyFile",
            error=reason,
            remote=request.connection.peer_name,
        )


COMMANDS = (bind("_psdbLogin", login),)
