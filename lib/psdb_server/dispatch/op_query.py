"""The legacy OP_QUERY opcode, which drivers still use for their first `hello` or `isMaster`.

Older drivers also authenticate with it. As in MongoDB, any other command sent this way fails
with UnsupportedOpQueryCommand (352).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_server.declarations.table import declared
from psdb_server.dispatch import replies
from psdb_server.dispatch.aliases import declared_name
from psdb_server.failpoints.fail_command import Answer
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, Message, build_op_reply

_QUERY_FAILURE: Final = 2
"""Without this flag of OP_REPLY, a client takes the error of a query for one of its results."""
_ADVICE: Final = (
    "The client driver may require an upgrade. For more details see "
    "https://dochub.mongodb.org/core/legacy-opcode-removal"
)


async def handle(
    connection: Connection, message: Message, answer: Answer, reply_times: Callable[[], bytes]
) -> bytes:
    """Run a command sent as OP_QUERY, and return its reply as OP_REPLY."""
    if not message.collection.endswith(".$cmd"):
        failure = {
            "$err": f"OP_QUERY is no longer supported. {_ADVICE}",
            "code": 5739101,
            "ok": 0.0,
        }
        return build_op_reply(
            0, message.request_id, bson_codec.encode(failure), flags=_QUERY_FAILURE
        )
    try:
        if abs(count := message.number_to_return) != 1:
            raise MongoError(
                16979, f"Bad numberToReturn ({count}) for $cmd type ns - can only be 1 or -1"
            )
        body = bson_codec.decode(message.body)
        if type(body.get("$query")) is dict:
            body = body["$query"]
        name = next(iter(body), "")
        if not declared(declared_name(name)).op_query:
            raise MongoError(
                Code.UNSUPPORTED_OP_QUERY_COMMAND,
                f"Unsupported OP_QUERY command: {name}. {_ADVICE}",
            )
    except MongoError as error:
        elements = replies.document_elements(replies.error_document(error))
        return build_op_reply(0, message.request_id, replies.close_body(elements + reply_times()))
    body = {
        key: value
        for key, value in body.items()
        if key not in ("$db", "maxAwaitTimeMS", "topologyVersion")
    } | {"$db": message.collection.partition(".")[0]}
    # OP_QUERY flags do not mean what OP_MSG flags do. The reply includes the cluster time, because
    # drivers start gossiping it from this handshake.
    reply = await answer(connection, replace(message, flags=0), body)
    if type(reply) is not bytes:
        return b""  # a fail point closed the connection
    return build_op_reply(0, message.request_id, reply[BODY_AT:])
