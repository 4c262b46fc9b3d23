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
    return partial(_note, op, profiler.mark(op), source)


def _note(
    op: Operation, begun: tuple[float, int, int] | None, source: Document, result: Result
) -> None:
    if isinstance(result, MongoError):
        profiler.note(op, begun, source, {}, result)
    elif "u" not in source:
        profiler.note(op, begun, source, {"ndeleted": result["n"]})
    else:
        upserted = "upserted" in result
        counts = {
            "nMatched": result["n"] - upserted,
            "nModified": result.get("nModified", 0),
            "nUpserted": int(upserted),
        }
        profiler.note(op, begun, source, counts | {"upsert": True} if upserted else counts)
