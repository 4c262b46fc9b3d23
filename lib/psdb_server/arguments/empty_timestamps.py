"""Replacement of `Timestamp(0, 0)` by the current cluster time in documents that clients write.

The rule applies to top-level fields other than `_id` in inserted and replacement documents. It does
not apply to update operators such as `$set`, or to commands with `bypassEmptyTsReplacement`, which
restore tools use to preserve stored values.
"""

from __future__ import annotations

from typing import Any, Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_world.hybrid_clock import HybridClock

_EMPTY: Final = Timestamp(0, 0)


def with_current_time(document: Document, clock: HybridClock) -> Document:
    """Return the document with its empty timestamps replaced, or the same object if it has none."""
    if Timestamp not in map(type, document.values()):
        return document
    empty = [
        name
        for name, value in document.items()
        if type(value) is Timestamp and value == _EMPTY and name != "_id"
    ]
    return {**document, **{name: clock.tick() for name in empty}} if empty else document


def update_with_current_time(statement: Document, args: Document, clock: HybridClock) -> Document:
    """Replace empty timestamps in an update's replacement (`u`) or supplied upsert (`c.new`)."""
    update: Any = statement.get("u")
    if args.get("bypassEmptyTsReplacement"):
        return statement
    if type(update) is dict and not next(iter(update), "").startswith("$"):
        return {**statement, "u": with_current_time(update, clock)}
    constants = statement.get("c")
    if statement.get("upsertSupplied") and constants and type(constants.get("new")) is dict:
        return {**statement, "c": {**constants, "new": with_current_time(constants["new"], clock)}}
    return statement
