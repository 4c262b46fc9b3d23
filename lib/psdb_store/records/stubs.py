"""Stubs, which replace the versions of a document that no reader can see.

A writer may still depend on such a version: it conflicts with its `_id` and its unique keys, and a
log effect has its shard key. A stub keeps the fields of those keys, and frees the others.
"""

from __future__ import annotations

from typing import Final

from psdb_base.encoding.bson_codec import encode
from psdb_base.scheduling.pausing import uninterrupted
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record
from psdb_store.records.rows import Rows

STUBBED_BYTES_MIN: Final = 256
"""A smaller document takes less memory than the objects that refer to it."""


def indexes_of_stubs(indexes: list[Index]) -> list[Index]:
    """Return the indexes that may read stubs. A build may have begun after a stub was made."""
    return [index for index in indexes if index.rejects_duplicates and index.ready]


def stub_of(c: Collection, record: Record, shard_key: KeyPattern | None = None) -> Record:
    """Return a version with only the fields of its keys, or the version itself."""
    if len(record.raw) < STUBBED_BYTES_MIN:
        return record
    names = ["_id", *(path.partition(".")[0] for path in (shard_key.names if shard_key else ()))]
    for index in c.secondary:
        if index.rejects_duplicates:
            if index.key_fields is None:
                return record
            names += index.key_fields

    def key_fields() -> bytes:
        fields = record.excerpt(names).items()
        return encode({name: value for name, value in fields if name in names})

    if len(raw := uninterrupted(key_fields)) >= len(record.raw):
        return record
    return Record(record.rid, raw, record.at, record.prev, NOT_PLAIN)


class IntermediateVersions:
    """Replaces the versions that later rows of the same log entry supersede.

    An entry takes effect at once, so 500 updates of a document need its last version and 500 diffs.
    Unique indexes follow the chain of stubs, and the others get its `NetChanges`.
    """

    def __init__(self) -> None:
        self._latest: dict[tuple[Collection, int], tuple[Rows, int]] = {}

    def add(self, rows: Rows, shard_key: KeyPattern | None = None) -> int:
        """Add the next rows, which are changed in place. Return the bytes that this has freed."""
        c, latest, freed = rows.collection, self._latest, 0
        for at, old in enumerate(rows.olds if latest else ()):
            if (found := latest.pop((c, old.rid), None)) is not None:
                earlier, place = found
                rows.olds[at] = stub = stub_of(c, old, shard_key)
                earlier.raws[place], earlier.plain[place] = stub.raw, stub.is_plain
                earlier.stubbed = earlier.stubbed or set()
                earlier.stubbed.add(place)
                earlier.forget_documents()
                rows.forget_documents()
                freed += max(0, len(old.raw) - len(stub.raw) - len(earlier.lines[place]))
        for at, raw in enumerate(rows.raws):
            if len(raw) >= STUBBED_BYTES_MIN:
                latest[c, rows.rids[at]] = rows, at
        return freed


class NetChanges:
    """Joins each chain of stubs in a collection into one row, from its first version to its last.

    An index must not read a stub that lacks its fields. It would remove and add every key of an
    unchanged field, and a partial index could fail on a document that its filter excludes.
    """

    def __init__(self) -> None:
        # By record id: the version before the chain, unless it was inserted, and its `Rows.names`.
        self._chains: dict[int, tuple[list[Record], frozenset[str] | None]] = {}

    def add(self, rows: Rows) -> list[Rows]:
        """Add the next rows, and return the changes that they complete."""
        if not rows.stubbed and self._chains.keys().isdisjoint(rows.rids):
            return [rows]
        groups: dict[object, Rows] = {}
        for at, rid in enumerate(rows.rids):
            row = slice(at, at + 1)
            olds, names = self._chains.pop(rid, (rows.olds[row], rows.names))
            names = None if names is None or rows.names is None else names | rows.names
            if rows.stubbed and at in rows.stubbed:
                self._chains[rid] = olds, names
            elif olds or rows.raws:
                if (net := groups.get(key := (len(olds), names))) is None:
                    kind = rows.kind if olds else "insert"
                    net = Rows(
                        rows.collection, kind, [], [], [], [], [], [], [], frozenset(), names
                    )
                    groups[key] = net
                net.rids.append(rid)
                net.olds += olds
                net.raws += rows.raws[row]
                net.plain += rows.plain[row]
        return list(groups.values())
