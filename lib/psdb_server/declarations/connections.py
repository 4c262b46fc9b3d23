"""Declarations of the commands of the handshake and of authentication."""

from __future__ import annotations

from base64 import b64decode
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import Field, type_name
from psdb_server.auth.rules import AUTHENTICATED, PUBLIC
from psdb_server.declarations.model import InTransaction, Resend, control


def _payload(value: Any, _path: str) -> bytes:
    if isinstance(value, bytes):
        return value
    if type(value) is not str:
        raise MongoError(
            Code.BAD_VALUE,
            f"Invalid SASLPayload type. Expected Base64 or BinData, got: {type_name(value)}",
        )
    try:
        return b64decode(value, validate=True)
    except ValueError:
        raise MongoError(10270, "Failed decoding SASL payload: invalid base64") from None


_HELLO_FIELDS: Final = (
    Field("client", "object"),
    Field("clusterKey", "bool"),
    Field("clusterNonce", "binary"),
    Field("compression", "array"),
    Field("helloOk", "safe bool"),
    Field("internalClient", "object"),
    Field("loadBalanced", "bool"),
    Field("maxAwaitTimeMS", "count"),
    Field("speculativeAuthenticate", "object"),
    Field("topologyVersion", "object"),
)

COMMANDS: Final = (
    control(
        "_psdbLogin",
        "Internal: authenticate as a server of the cluster.",
        (Field("proofs", "array", required=True),),
        rule=PUBLIC,
        admin_only=True,
        crosses_clusters=True,
        quiet=True,
    ),
    control(
        "authenticate",
        "Authenticate with an X.509 certificate.",
        (Field("mechanism", "string", required=True),),
        rule=PUBLIC,
        api_v1=True,
        strict=False,
        op_query=True,
        crosses_clusters=True,
        quiet=True,
    ),
    control(
        "connectionStatus",
        "Report the users authenticated on this connection.",
        (Field("showPrivileges", "safe bool"),),
        rule=PUBLIC,
        in_transaction=InTransaction.SESSIONLESS,
    ),
    control(
        "hello",
        "Describe this server's role and limits.",
        _HELLO_FIELDS,
        rule=PUBLIC,
        api_v1=True,
        strict=False,
        in_transaction=InTransaction.SESSIONLESS,
        resend=Resend.ALWAYS,
        ends_on_disconnect=True,
        urgent=True,
        is_hello=True,
        opens_connection=True,
        op_query=True,
        crosses_clusters=True,
        quiet=True,
    ),
    control(
        "isMaster",
        "The legacy name of hello.",
        _HELLO_FIELDS,
        rule=PUBLIC,
        lowercase=True,
        strict=False,
        in_transaction=InTransaction.SESSIONLESS,
        ends_on_disconnect=True,
        urgent=True,
        is_hello=True,
        opens_connection=True,
        op_query=True,
        quiet=True,
    ),
    control(
        "ismaster",
        "The legacy name of hello.",
        _HELLO_FIELDS,
        rule=PUBLIC,
        strict=False,
        ends_on_disconnect=True,
        urgent=True,
        is_hello=True,
        op_query=True,
        quiet=True,
    ),
    control("logout", "Log out.", rule=AUTHENTICATED),
    control(
        "ping",
        "Check that the server responds.",
        rule=PUBLIC,
        api_v1=True,
        in_transaction=InTransaction.SESSIONLESS,
        resend=Resend.ALWAYS,
        urgent=True,
    ),
    control(
        "saslContinue",
        "Continue a SASL authentication.",
        (Field("conversationId", required=True), Field("payload", _payload, required=True)),
        rule=PUBLIC,
        api_v1=True,
        strict=False,
        opens_connection=True,
        op_query=True,
        quiet=True,
    ),
    control(
        "saslStart",
        "Start a SASL authentication.",
        (
            Field("mechanism", "string", required=True),
            Field("payload", _payload, required=True),
            Field("options", "object"),
        ),
        rule=PUBLIC,
        api_v1=True,
        strict=False,
        opens_connection=True,
        op_query=True,
        quiet=True,
    ),
    control("whatsmyuri", "Return the client's address.", rule=AUTHENTICATED, strict=False),
)
