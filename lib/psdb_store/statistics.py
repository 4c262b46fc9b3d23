"""Storage metrics for `serverStatus`. Sizes are in bytes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_store.log.journal import Journal
from psdb_store.pages.tables import PagedRecords
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import MvccStore
from psdb_store.records.record_cache import RECORD_BYTES, RecordCache

if TYPE_CHECKING:
    from psdb_store.totals import Totals

_NEW_FILE_BYTES: Final = 4096
"""One block of a file system, which MongoDB also reports for a new collection."""


def sizes(totals: Totals, record_cache: RecordCache) -> Document:
    """Return the data, index and cache sizes."""
    totals.refresh()
    total, large = totals.sizes, totals.large
    loaded = [len(c.records.loaded) for c in large if type(c.records) is PagedRecords]
    objects = total.unpaged_documents + sum(loaded)
    budget = record_cache.budget
    used = {name: cache.used_bytes for name, cache in budget.caches.items()}
    record_bytes = total.data_bytes - record_cache.evicted_bytes
    return {
        "collections": len(totals),
        "documents": Int64(total.documents),
        "dataSize": Int64(total.data_bytes),
        "storageSize": Int64(total.storage_bytes),
        "blocksSize": Int64(sum(map(blocks_size, large))),
        "indexSize": Int64(total.index_bytes),
        "cache": {
            "maxBytes": Int64(budget.bytes_max),
            "usedBytes": Int64(budget.used_bytes),
            "recordBytes": Int64(record_bytes),
            "unsavedRecordBytes": Int64(record_bytes - record_cache.resident_bytes),
            "recordOverheadBytes": Int64(objects * RECORD_BYTES),
            "indexBytes": Int64(record_cache.pages.size_bytes + total.unpaged_index_bytes),
            "columnBytes": Int64(used.get("columns", 0)),
            "searchBytes": Int64(used.get("search", 0)),
            "decodedBytes": Int64(used.get("decoded", 0)),
            "statementBytes": Int64(used.get("statements", 0)),
            "coldRecords": Int64(record_cache.records),
            "coldBytes": Int64(record_cache.evicted_bytes),
            "recordsReadBack": Int64(record_cache.reads),
            "recordsReadFromJson": Int64(record_cache.conversions),
            "recordsEvicted": Int64(record_cache.evictions),
            "pagedCollections": total.paged_collections,
            "pagesRead": Int64(record_cache.pages.reads),
        },
    }


def log(journal: Journal, versions: MvccStore, commit_index: int, term: int) -> Document:
    """Return the log's positions and size."""
    return {
        "first": Int64(journal.first_index),
        "end": Int64(journal.end.index),
        "durable": Int64(journal.durable.index),
        "committed": Int64(commit_index),
        "term": Int64(term),
        "bytes": Int64(journal.size_bytes),
        "sinceMillis": Int64(journal.segments[0].wall_ms),
        "uncommittedBytes": Int64(versions.tail_bytes),
    }


def storage_size(collection: Collection) -> int:
    """Return `storageSize`: the size of the data file, or an estimate until a checkpoint."""
    size = collection.storage_size_bytes
    if collection.is_view or (size and not collection.dirty):
        return size
    return max(size, collection.data_size_bytes, _NEW_FILE_BYTES)


def blocks_size(collection: Collection) -> int:
    """Return the disk space of a collection's derived blocks."""
    return 0 if collection.data is None else sum(collection.data.cached_file.blocks.sizes)
