"""The translation of a read on a view into an `aggregate`, for both shards and routers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.paths import array_index
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.natural_order import split_natural
from psdb_server.arguments.numbers import count_limit, with_whole

_NOT_ON_VIEWS: Final = (
    "allowPartialResults",
    "awaitData",
    "max",
    "min",
    "noCursorTimeout",
    "returnKey",
    "showRecordId",
    "tailable",
)
_FIND_STAGES: Final = (
    ("filter", "$match"),
    ("sort", "$sort"),
    ("skip", "$skip"),
    ("limit", "$limit"),
    ("projection", "$project"),
)
_OPTIONS: Final = ("allowDiskUse", "collation", "hint", "let")


def as_aggregate(name: str, args: Document, ns: str) -> Document:
    """Return the arguments of the `aggregate` that is equivalent to a command on the view `ns`.

    Raises CommandNotSupportedOnView (166) for a command that has none.
    """
    if name not in _TRANSLATIONS:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"Namespace {ns} is a view, not a collection"
        )
    options = {option: args[option] for option in _OPTIONS if args.get(option) is not None}
    return options | _TRANSLATIONS[name](args)


def reply_from(name: str, rows: list[Document]) -> Document:
    """Return the reply to a `count` or a `distinct`, given the results of its pipeline."""
    if name == "count":
        return {"n": rows[0]["n"] if rows else 0}
    return {"values": rows[0]["values"] if rows else []}


def _aggregate(args: Document) -> Document:
    names = ("pipeline", "cursor", "explain", "bypassDocumentValidation", "writeConcern")
    return {name: args[name] for name in names if name in args}


def _find(args: Document) -> Document:
    args = with_whole(args, "skip", "limit", "batchSize")
    sort, hint = split_natural(args.get("sort"), args.get("hint"))
    rejected = [name for name in _NOT_ON_VIEWS if args.get(name)]
    if args.get("singleBatch") and args.get("limit") != 1:
        rejected.append("singleBatch")
    if rejected:
        raise MongoError(
            Code.INVALID_PIPELINE_OPERATOR, f"Option {rejected[0]} not supported in aggregation."
        )
    parts, size = {**args, "sort": sort}, args.get("batchSize")
    return {
        "pipeline": [{stage: parts[field]} for field, stage in _FIND_STAGES if parts.get(field)],
        "cursor": {} if size is None else {"batchSize": Int64(size)},
        **({"hint": hint} if hint else {}),
    }


def _count(args: Document) -> Document:
    args = with_whole(args, "skip")
    limit = count_limit(args)
    pipeline: list[Any] = [{"$match": args.get("query") or {}}]
    if args.get("skip"):
        pipeline.append({"$skip": args["skip"]})
    if limit:
        pipeline.append({"$limit": limit})
    return {"pipeline": [*pipeline, {"$count": "n"}], "cursor": {}}


def _distinct(args: Document) -> Document:
    """Follow the key's path one component at a time, with the current value in the field `v`."""
    first, *rest = str(args["key"]).split(".")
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
    pipeline = [
        {"$match": args.get("query") or {}},
        *steps,
        unwind,
        {"$match": {"v": {"$exists": True}}},
        {"$group": {"_id": "$v"}},
        {"$sort": {"_id": 1}},
        {"$group": {"_id": None, "values": {"$push": "$_id"}}},
    ]
    return {"pipeline": pipeline, "cursor": {}}


_TRANSLATIONS: Final[dict[str, Callable[[Document], Document]]] = {
    "aggregate": _aggregate,
    "count": _count,
    "distinct": _distinct,
    "find": _find,
}
