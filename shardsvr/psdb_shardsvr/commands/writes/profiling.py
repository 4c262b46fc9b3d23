"""The profiler's entries for the statements of `update` and `delete`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from psdb_base.documents.values import Document
from psdb_base.encoding.wide_documents import WideDocument
from psdb_base.errors import MongoError
from psdb_server.arguments.replacements import PLACEHOLDER
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.maintenance import profiler
from psdb_shardsvr.writes.results import Result


def profile(op: Operation, source: Document) -> Callable[[Result], None]:
    """Begin to measure a statement, and return the function that receives its result."""
    if type(source.get("u")) is WideDocument:  # the profiler truncates a large statement
        source = {**source, "u": PLACEHOLDER}
    if "u" in source:
        source = {"q": source["q"], "u": source["u"], "multi": False, "upsert": False} | source
    return partial(
        _note, partial(profiler.note, op, profiler.mark(op), op.ns, source), "u" in source
    )


def profile_in_bulk(ns: str, operation: Document, op: Operation) -> Callable[[Result], None]:
    """Do the same for an operation of `bulkWrite`, which is shown with its defaults."""
    is_update = "update" in operation
    defaults = {"multi": False, "upsert": False} if is_update else {"multi": False}
    shown = operation | defaults | operation
    return partial(_note, partial(profiler.note, op, profiler.mark(op), ns, shown), is_update)


def _note(note: Callable[..., None], is_update: bool, result: Result) -> None:
    if isinstance(result, MongoError):
        note({}, result)
    else:
        note(write_counts(result, is_update=is_update))


def write_counts(result: Document, *, is_update: bool) -> Document:
    """Return a statement's result under the profiler's names."""
    if not is_update:
        return {"ndeleted": result["n"]}
    upserted = "upserted" in result
    counts = {
        "nMatched": result["n"] - upserted,
        "nModified": result.get("nModified", 0),
        "nUpserted": int(upserted),
    }
    return counts | {"upsert": True} if upserted else counts
