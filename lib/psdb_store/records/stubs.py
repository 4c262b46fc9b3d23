"""Stubs, which replace the versions of a document that no reader can see.

A writer may still depend on such a version: it conflicts with its `_id` and its unique keys, and a
log effect has its shard key. A stub keeps the fields of those keys, and frees the others.
"""

from __future__ import annotations

from typing import Final

from psdb_base.encoding.bson_codec import encode
from psdb_base.scheduling.pausing import uninterrupted
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record
from psdb_store.records.rows import Rows

STUBBED_BYTES_MIN: Final = 256
"""A smaller document takes less memory than the objects that refer to it."""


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
    The rows still form a chain from the first version to the last, and so give the same net change
    to every index.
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
                for each in earlier, rows:
                    each.forget_documents()
                    each.names = None  # any field may now differ from one version to the next
                freed += max(0, len(old.raw) - len(stub.raw) - len(earlier.lines[place]))
        for at, raw in enumerate(rows.raws):
            if len(raw) >= STUBBED_BYTES_MIN:
                latest[c, rows.rids[at]] = rows, at
        return freed
