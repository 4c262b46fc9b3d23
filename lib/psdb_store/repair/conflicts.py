"""The removal of outdated documents, whose update or deletion was lost, that violate an index."""

from __future__ import annotations

from collections.abc import Container, Iterator

from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_store.records.collection import Collection
from psdb_store.repair.doubts import id_text
from psdb_store.repair.scratch import Scratch, ScratchRecords


def remove_conflicts(
    c: Collection, records: ScratchRecords, doubted: Container[int], scratch: Scratch
) -> Iterator[str]:
    """Remove documents until the indexes accept the rest, and describe each removal.

    Of two documents with one unique key, the one that was written later took it from the other.
    """
    seen, contested = scratch.new_set(), set[bytes]()
    for rid in records:
        try:
            keys = _unique_keys(c, records, rid)
        except MongoError as error:
            yield f"the document {id_text(records.pop(rid))} is left out: {error.message}"
            continue
        contested.update(key for key in keys if key in seen)
        seen.update(keys)
    if not contested:
        return
    rivals = {rid: keys for rid in records if (keys := _unique_keys(c, records, rid) & contested)}
    taken: set[bytes] = set()
    for rid in sorted(rivals, key=lambda rid: (rid in doubted, -records.recency(rid))):
        if taken.isdisjoint(rivals[rid]):
            taken |= rivals[rid]
        else:
            name = id_text(records.pop(rid))
            yield f"an earlier version of the document {name} violates an index and is left out"


def _unique_keys(c: Collection, records: ScratchRecords, rid: int) -> set[bytes]:
    """Return a record's keys in the unique indexes. Raises if any index rejects it."""
    doc = decode(records[rid])
    keys = {bytes(1) + c.key_of(doc, rid)}
    for number, index in enumerate(c.secondary, 1):
        keys.update(bytes([number]) + key for key in index.keys_of(doc) if index.unique)
    return keys
