"""View resolution: rewrites a read of a view on a sharded collection as an `aggregate`.

The shard that stores the view rejects the read with an error that carries the view's definition.
"""

from __future__ import annotations

from typing import Any

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.paths import array_index
from psdb_base.values import Document
from psdb_query.collation.spec import Collation
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.servers.messages import decoded
from psdb_server.arguments.numbers import count_limit, with_whole
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.replies import close_body
from psdb_wire.frames import BODY_AT, OP_MSG, Message, build_op_msg


def pipeline_for(request: Request[Router], error: MongoError) -> Request[Router]:
    """Return the `aggregate` on the underlying collection that is equivalent to the request."""
    body, view = request.body, error.extra["resolvedView"]
    _check_collation(body, view)
    name = next(iter(body))
    makers = {"aggregate": _aggregate, "count": _count, "distinct": _distinct, "find": _find}
    if name not in makers:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED_ON_VIEW,
            f"Namespace {body['$db']}.{body[name]} is a view, not a collection",
        )
    pipeline, extra = makers[name](body)
    command: Document = {
        "aggregate": view["ns"].partition(".")[2],
        "pipeline": [*view["pipeline"], *pipeline],
        **extra,
        **Passthrough.of(request).for_read(),
        "$db": request.db,
    }
    if "collation" in view:
        command["collation"] = view["collation"]
    number, raw = request.message.request_id, bson_codec.encode(command)
    message = Message(build_op_msg(number, 0, raw), number, 0, OP_MSG, 0, raw, decoded=command)
    message.grants = grants = request.op.grants
    if grants is not None:
        grants.imply_view_sources(
            request.db, request.target, command["aggregate"], view["pipeline"]
        )
    return replace(
        request,
        command=request.node.table["aggregate"],
        target=command["aggregate"],
        args=command,
        body=command,
        message=message,
    )


def answer_of(request: Request[Router], reply: Any) -> Any:
    """Convert the reply to the `aggregate` into a reply to the client's original command."""
    name = request.command.name
    if name not in ("count", "distinct"):
        return reply
    rows = _first_batch(reply)
    if name == "count":
        return {"n": rows[0]["n"] if rows else 0}
    return {"values": rows[0]["values"] if rows else []}


def _first_batch(reply: Any) -> list[Document]:
    """Return the first batch of a cursor reply from a shard or from the router."""
    if type(reply) is bytes:
        document = decoded(reply[BODY_AT:])
    else:  # the router's own reply is never an error, and has no `ok` field yet
        document = bson_codec.decode(close_body(reply.elements))
    rows: list[Document] = document["cursor"]["firstBatch"]
    return rows


def _check_collation(body: Document, view: Document) -> None:
    """Raise OptionNotSupportedOnView (167) if the collation differs from the view's."""
    given, default = body.get("collation"), view.get("collation")
    if given and Collation.parse(given) != (Collation.parse(default) if default else None):
        ns = f"{body['$db']}.{next(iter(body.values()))}"
        raise MongoError(
            Code.OPTION_NOT_SUPPORTED_ON_VIEW, f"Cannot override a view's default collation: {ns}"
        )


def _aggregate(body: Document) -> tuple[list[Any], Document]:
    names = ("cursor", "explain", "allowDiskUse", "hint", "let")
    return body["pipeline"], {name: body[name] for name in names if name in body}


def _find(body: Document) -> tuple[list[Any], Document]:
    body = with_whole(body, "skip", "limit", "batchSize")
    pipeline: list[Any] = []
    for field, stage in (
        ("filter", "$match"),
        ("sort", "$sort"),
        ("skip", "$skip"),
        ("limit", "$limit"),
        ("projection", "$project"),
    ):
        if body.get(field):
            pipeline.append({stage: body[field]})
    size = body.get("batchSize")
    extra: Document = {"cursor": {} if size is None else {"batchSize": Int64(size)}}
    return pipeline, extra | {name: body[name] for name in ("hint", "let") if name in body}


def _count(body: Document) -> tuple[list[Any], Document]:
    body = with_whole(body, "skip")
    limit = count_limit(body)
    pipeline: list[Any] = [{"$match": body.get("query", {})}]
    if body.get("skip"):
        pipeline.append({"$skip": body["skip"]})
    if limit:
        pipeline.append({"$limit": limit})
    return [*pipeline, {"$count": "n"}], {"cursor": {}}


def _distinct(body: Document) -> tuple[list[Any], Document]:
    """Follow the key's path one component at a time, with the current value in the field `v`."""
    first, *rest = str(body["key"]).split(".")
    unwind = {"$unwind": {"path": "$v", "preserveNullAndEmptyArrays": True}}
    steps: list[Any] = [{"$replaceWith": {"v": "$" + first}}]
    for name in rest:
        value = {"$cond": [{"$eq": [{"$type": "$v"}, "object"]}, "$v." + name, "$$REMOVE"]}
        position = array_index(name)
        if position is None:
            steps.append(unwind)
        else:  # after an array, a number is a position
            value = {"$cond": [{"$isArray": "$v"}, {"$arrayElemAt": ["$v", position]}, value]}
        steps.append({"$replaceWith": {"v": value}})
    return [
        {"$match": body.get("query", {})},
        *steps,
        unwind,
        {"$match": {"v": {"$exists": True}}},
        {"$group": {"_id": "$v"}},
        {"$sort": {"_id": 1}},
        {"$group": {"_id": None, "values": {"$push": "$_id"}}},
    ], {"cursor": {}}
