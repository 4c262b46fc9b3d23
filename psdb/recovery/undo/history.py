"""The versions of some records in one log, replayed from their inserts or from a backup.

A delete logs only the key, and an update only a diff, so an earlier version has to be recomputed.
One log suffices even after a migration, because the recipient logs each copy as an insert.

An engine would replay every collection, and build its indexes. Here the effects on the wanted
records are copied to a temporary table, which returns them record by record. Memory thus holds one
document at a time.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import closing
from itertools import groupby
from operator import itemgetter
from typing import Final, NamedTuple

import orjson
from msgspec import Raw, Struct, json

from psdb.recovery.journal_listing import MemberLog
from psdb_base.encoding.bson_codec import decode, encode
from psdb_store.files.document_json import read_document
from psdb_store.log.record_effects import with_diff
from psdb_store.log.segments import entry_index
from psdb_store.log.spans import span_of
from psdb_store.repair.salvage import Salvage

type Wanted = Mapping[bytes, Container[int] | None]
"""Record ids by the UUID of their collection. None stands for all records."""
type _Row = tuple[bytes, int, int, bytes, str, str, bytes, bytes, bytes, bytes]
_ABSENT: Final = Raw(b"")


class _Effect(Struct, gc=False):
    """An effect whose documents are not parsed; see `psdb_store.log.entry`."""

    op: str
    ui: str
    rid: int = 0
    o: Raw = _ABSENT
    diff: Raw = _ABSENT
    before: Raw = _ABSENT
    k: Raw = _ABSENT
    by: str = ""
    operation: int = 0


class _Entry(Struct, gc=False):
    index: int
    kind: str
    effects: list[_Effect]
    by: str = ""


_parse: Final = json.Decoder(_Entry).decode


class Step(NamedTuple):
    """One effect on a record.

    Attributes:
        entry: The index of its entry. A record of the backup begins with an insert at index 0.
        order: Sorts the effects of one command as it made them, also across shards.
        key: The logged document key as JSON; empty for the insert into an unsharded collection.
        before, after: The record as BSON. None if it does not exist, or its history is unknown.
    """

    entry: int
    order: bytes
    op: str
    by: str
    key: bytes
    before: bytes | None
    after: bytes | None


def temporary_database() -> sqlite3.Connection:
    """Return a database that moves to an unnamed file when it outgrows 32 MiB of memory."""
    database = sqlite3.connect("")
    database.executescript(
        "PRAGMA page_size = 32768; PRAGMA cache_size = 1024; PRAGMA journal_mode = OFF"
    )
    return database


def replay(
    log: MemberLog, base: Salvage | None, wanted: Wanted, renamed: Mapping[bytes, bytes], end: int
) -> Iterator[tuple[bytes, Iterator[Step]]]:
    """Yield the collection and the steps of each wanted record, in natural order.

    Args:
        base: The state of a backup that the log continues.
        renamed: The wanted UUIDs by the earlier ones that a rename has replaced.
        end: The index of the last entry to replay.
    """
    uuids = {uuid: uuid for uuid in wanted} | dict(renamed)
    with closing(temporary_database()) as table:
        table.execute("CREATE TABLE effects (uuid, rid, idx, ord, op, by, key, old, new, diff)")
        insert = "INSERT INTO effects VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
        if base is not None:
            table.executemany(insert, _backed_up(base, wanted, uuids))
        table.executemany(insert, _logged(log, base.index if base else 0, end, wanted, uuids))
        table.execute("CREATE INDEX by_record ON effects (uuid, rid)")
        rows = table.execute("SELECT * FROM effects ORDER BY uuid, rid, rowid")
        for (uuid, _), effects in groupby(rows, itemgetter(0, 1)):
            yield uuid, _steps(effects)


def _backed_up(base: Salvage, wanted: Wanted, uuids: Mapping[bytes, bytes]) -> Iterator[_Row]:
    for stored, uuid in uuids.items():
        records, rids = base.records[stored], wanted[uuid]
        for rid in records:
            if rids is None or rid in rids:
                yield uuid, rid, 0, b"", "i", "", b"", b"", records[rid], b""


def _logged(
    log: MemberLog, start: int, end: int, wanted: Wanted, uuids: Mapping[bytes, bytes]
) -> Iterator[_Row]:
    by_text = {stored.hex(): uuid for stored, uuid in uuids.items()}
    number = 0
    for line in log.lines():
        if (index := entry_index(line)) > end:
            return
        if index <= start or (entry := _parse(line)).kind == "prepare":
            continue
        at = 0
        for one in entry.effects:
            if (uuid := by_text.get(one.ui)) is None or one.op == "c":
                continue
            if (rids := wanted[uuid]) is None or one.rid in rids:
                at, number = at or span_of(line).first, number + 1
                order = ((one.operation or at) << 64 | number).to_bytes(16)
                texts = bytes(one.k), bytes(one.before), bytes(one.o), bytes(one.diff)
                yield uuid, one.rid, index, order, one.op, one.by or entry.by, *texts


def _steps(effects: Iterable[_Row]) -> Iterator[Step]:
    version: bytes | None = None
    for _, _, index, order, op, by, key, pre_image, whole, diff in effects:
        before = _bson(pre_image) if pre_image else version
        if whole:
            version = _bson(whole) if index else whole
        elif diff and before is not None:
            version = encode(with_diff(decode(before), orjson.loads(diff)))
        else:
            version = None
        yield Step(index, order, op, by, key, before, version)


def _bson(text: bytes) -> bytes:
    return read_document(orjson.loads(text), text.count(b'{"$'))[0]
