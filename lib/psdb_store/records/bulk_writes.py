"""Inserts and deletes of many records at once, shared by write units and the log applier."""

from __future__ import annotations

from itertools import repeat

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_store.indexes.maintenance import index_batch
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied
from psdb_store.records.record import Record


def supports_batch_insert(c: Collection) -> bool:
    """Return whether `insert_batch` checks every constraint that this collection has."""
    return (
        c.is_ordinary
        and c.intents is None
        and all(
            index.ready and (index.is_ordinary or index.kind == "wildcard") for index in c.secondary
        )
    )


def insert_batch(
    c: Collection, raws: list[bytes], docs: list[Document], lines: list[bytes], at: int
) -> list[Applied] | None:
    """Insert plain documents, given with their JSON, under the next record ids.

    Returns None, changing nothing, if an index rejects any of them.
    """
    rids = list(range(c.next_rid, c.next_rid + len(raws)))
    ids = dict(zip(order.keys([doc.get("_id", MISSING) for doc in docs]), rids, strict=True))
    if len(ids) < len(rids) or not c.ids.keys().isdisjoint(ids):
        return None
    if not index_batch(c.secondary, rids, docs):
        return None
    records = list(map(Record, rids, raws, repeat(at)))
    c.extend(ids, records, lines, sum(map(len, raws)))
    return list(zip(repeat(c), records, repeat(None)))


def delete_batch(
    c: Collection, records: list[Record], docs: list[Document], at: int
) -> list[Applied]:
    """Delete distinct records, given with at least their indexed fields.

    The collection must be no time series, and must have no index build in progress.
    """
    rids = [record.rid for record in records]
    for index, (entries, _) in [(index, index.entries_of(docs, rids)) for index in c.secondary]:
        index.discard_all(entries)
    id_keys = order.keys([doc.get("_id", MISSING) for doc in docs], c.collation)
    c.mark_all_deleted(dict(zip(id_keys, rids, strict=True)), at)
    return list(zip(repeat(c), repeat(None), records))
