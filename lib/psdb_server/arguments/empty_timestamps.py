"""Empty timestamps: in whole documents that clients write, `Timestamp(0, 0)` stands for now.

That is so for fields at the top, other than `_id`, of documents that are inserted or replace
others. What `$set` and its like write stays as it is, and so does everything in commands with
`bypassEmptyTsReplacement`, by which tools restore what others have stored.
"""

from __future__ import annotations

from typing import Any, Final

from bson.timestamp import Timestamp

from psdb_base.values import Document
from psdb_world.hybrid_clock import HybridClock

_EMPTY: Final = Timestamp(0, 0)


def filled(document: Document, clock: HybridClock) -> Document:
    """Return a document with the time in place of empty timestamps; itself without any."""
    empty = [
        name
        for name, value in document.items()
        if type(value) is Timestamp and value == _EMPTY and name != "_id"
    ]
    return {**document, **{name: clock.tick() for name in empty}} if empty else document


def filled_update(statement: Document, args: Document, clock: HybridClock) -> Document:
    """Return an update statement with its whole documents filled.

    Args:
        statement: `u`, and with `upsertSupplied` the document `c.new`.
        args: The command's arguments.
        clock: Gives the time.

    """
    update: Any = statement.get("u")
    if args.get("bypassEmptyTsReplacement"):
        return statement
    if type(update) is dict and not next(iter(update), "").startswith("$"):
        return {**statement, "u": filled(update, clock)}
    constants = statement.get("c")
    if statement.get("upsertSupplied") and constants and type(constants.get("new")) is dict:
        return {**statement, "c": {**constants, "new": filled(constants["new"], clock)}}
    return statement
