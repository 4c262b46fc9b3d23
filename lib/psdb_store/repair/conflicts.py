"""The removal of outdated documents, whose update or deletion was lost, that violate an index."""

from __future__ import annotations

from collections.abc import Container, Iterator

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_store.indexes.kinds import make_index
from psdb_store.records.collection import Collection
from psdb_store.repair.doubts import id_text
from psdb_store.repair.scratch import Scratch, ScratchRecords


def remove_conflicts(
    c: Collection, records: ScratchRecords, doubted: Container[int], scratch: Scratch
) -> Iterator[str]:
    """Remove documents until the indexes accept the rest, and describe each conflict.

    Of two documents with one unique key, the one that was written later took it from the other.
    That is uncertain if only a collation makes their values equal, because another collation
    library may have accepted both. The earlier one then remains, unless its last change was lost.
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
    taken, taken_exactly = set[bytes](), set[tuple[bytes, bytes]]()
    for rid in sorted(rivals, key=lambda rid: (rid in doubted, -records.recency(rid))):
        exact = set(_with_exact_keys(c, decode(records[rid]), rivals[rid]))
        if not taken.isdisjoint(rivals[rid]):
            name = id_text(records[rid])
            if rid in doubted or not taken_exactly.isdisjoint(exact):
                records.pop(rid)
                yield f"an earlier version of the document {name} violates an index and is left out"
                continue
            yield (
                f"the document {name} remains, but may be outdated: it equals another one under "
                "the collation of a unique index"
            )
        taken |= rivals[rid]
        taken_exactly |= exact


def _with_exact_keys(
    c: Collection, doc: Document, keys: set[bytes]
) -> Iterator[tuple[bytes, bytes]]:
    """Pair each unique key with the keys that its index would have without a collation."""
    for key in keys:
        index = c.secondary[key[0] - 1] if key[0] else c.id_index
        if index is None or index.collation is None:
            yield key, key
        else:
            simple = make_index(c, {"name": index.name, "key": index.spec["key"]}, 0)
            yield from ((key, exact) for exact in simple.keys_of(doc))


def _unique_keys(c: Collection, records: ScratchRecords, rid: int) -> set[bytes]:
    """Return a record's keys in the unique indexes. Raises if any index rejects it."""
    doc = decode(records[rid])
    keys = {bytes(1) + c.key_of(doc, rid)}
    for number, index in enumerate(c.secondary, 1):
        keys.update(bytes([number]) + key for key in index.keys_of(doc) if index.unique)
    return keys
