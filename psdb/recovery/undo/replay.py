"""The versions of some records in one log, replayed from their inserts or from a backup.

A delete logs only the key, and an update only a diff, so an earlier version has to be recomputed.
One log suffices even after a migration, because the recipient logs each copy as an insert.

An engine would replay every collection, and build its indexes. Here the effects on the wanted
records are copied to a temporary table, which returns them record by record. Memory thus holds one
document at a time.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Container, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Final, NamedTuple

import orjson

from psdb.recovery.undo.entries import RawEffect, bson_of
from psdb_base.encoding.bson_codec import decode, encode
from psdb_store.log.record_effects import with_diff
from psdb_store.repair.salvage import Salvage

type _Row = tuple[int, int, int, bytes, bytes, bytes, bytes, bytes]
_INSERT: Final = "INSERT INTO effects VALUES (?, ?, ?, ?, ?, ?, ?)"


class Transition(NamedTuple):
    """One effect on a record.

    Attributes:
        note: What the caller has added with the effect; empty for the version in a backup.
        before, after: The record as BSON. None if it does not exist, or its history is unknown.
    """

    note: bytes
    before: bytes | None
    after: bytes | None


def temporary_database() -> sqlite3.Connection:
    """Return a database that moves to an unnamed file when it outgrows 32 MiB of memory."""
    database = sqlite3.connect("")
    database.executescript(
        "PRAGMA page_size = 32768; PRAGMA cache_size = 1024; PRAGMA journal_mode = OFF"
    )
    return database


class Replay:
    """Takes the effects on records in the order of their log. The caller numbers their sets."""

    def __init__(self) -> None:
        self._table = temporary_database()
        self._table.execute("CREATE TABLE effects (part, rid, note, backed_up, old, new, diff)")
        self._replayed = 0

    def close(self) -> None:
        self._table.close()

    def add_backup(
        self, part: int, base: Salvage, uuids: Iterable[bytes], rids: Container[int] | None
    ) -> None:
        """Begin some records, or with None all, with their versions in a backup."""
        rows = (
            (part, rid, b"", records[rid], b"", b"", b"")
            for records in map(base.records.__getitem__, uuids)
            for rid in records
            if rids is None or rid in rids
        )
        self._table.executemany(_INSERT, rows)

    def add(self, part: int, effect: RawEffect, note: bytes) -> None:
        texts = bytes(effect.before), bytes(effect.o), bytes(effect.diff)
        self._table.execute(_INSERT, (part, effect.rid, note, b"", *texts))

    def records(self) -> Iterator[tuple[int, Iterator[Transition]]]:
        """Yield the part and the transitions of each record, in natural order.

        A later call yields only the transitions that were added since.
        """
        table, done = self._table, self._replayed
        table.execute("CREATE INDEX IF NOT EXISTS by_record ON effects (part, rid)")
        (self._replayed,) = table.execute("SELECT coalesce(max(rowid), 0) FROM effects").fetchone()
        changed = "(part, rid) IN (SELECT part, rid FROM effects WHERE rowid > :done)"
        rows = table.execute(
            f"SELECT rowid, * FROM effects WHERE {changed if done else 1} "  # noqa: S608
            "ORDER BY part, rid, rowid",
            {"done": done},
        )
        for (part, _), effects in groupby(rows, itemgetter(1, 2)):
            yield part, _transitions(effects, done)


def _transitions(effects: Iterable[_Row], done: int) -> Iterator[Transition]:
    version: bytes | None = None
    for number, _, _, note, backed_up, pre_image, whole, diff in effects:
        before = bson_of(pre_image) if pre_image else version
        if whole or backed_up:
            version = backed_up or bson_of(whole)
        elif diff and before is not None:
            version = encode(with_diff(decode(before), orjson.loads(diff)))
        else:
            version = None
        if number > done:
            yield Transition(note, before, version)
