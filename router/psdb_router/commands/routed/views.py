"""View resolution: rewrites a read of a view on a sharded collection as an `aggregate`.

The shard that stores the view rejects the read with an error that carries the view's definition.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.replies import close_body
from psdb_server.execution.view_reads import as_aggregate, reply_from
from psdb_server.peers.messages import decoded
from psdb_wire.frames import BODY_AT, OP_MSG, Message, build_op_msg


def pipeline_for(request: Request[Router], error: MongoError) -> Request[Router]:
    """Return the equivalent `aggregate` on the underlying collection, or the `explain` of it."""
    view, is_explain = error.extra["resolvedView"], request.command.name == "explain"
    body = request.target if is_explain else request.body
    name, view_name = next(iter(body.items()))
    source = view["ns"].partition(".")[2]
    command = {"aggregate": source, **as_aggregate(name, body, f"{request.db}.{view_name}")}
    command["pipeline"] = [*view["pipeline"], *command["pipeline"]]
    command["collation"] = view.get("collation", {"locale": "simple"})
    if is_explain:
        command = Passthrough.of(request).command_fields() | {"explain": command}
    command |= {**Passthrough.of(request).for_read(), "$db": request.db}
    number, raw = request.message.request_id, bson_codec.encode(command)
    message = Message(build_op_msg(number, 0, raw), number, 0, OP_MSG, 0, raw, decoded=command)
    message.grants = grants = request.op.grants
    if grants is not None:
        grants.imply_view_sources(request.db, view_name, source, view["pipeline"])
    kind = next(iter(command))
    return replace(
        request,
        command=request.node.table[kind],
        target=command[kind],
        args=command,
        body=command,
        message=message,
    )


def answer_of(request: Request[Router], reply: Any) -> Any:
    """Convert the reply to the `aggregate` into a reply to the client's original command."""
    command = request.command
    has_one_result = command.is_query and not command.rule.opens_cursor
    return reply_from(command.name, _first_batch(reply)) if has_one_result else reply


def _first_batch(reply: Any) -> list[Document]:
    """Return the first batch of a cursor reply from a shard or from the router."""
    if type(reply) is bytes:
        document = decoded(reply[BODY_AT:])
    else:  # the router's own reply is never an error, and has no `ok` field yet
        document = bson_codec.decode(close_body(reply.elements))
    rows: list[Document] = document["cursor"]["firstBatch"]
    return rows
