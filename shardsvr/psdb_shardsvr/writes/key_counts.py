"""The profiler's `keysInserted` and `keysDeleted`.

They are derived from the documents after a profiled write, so that other writes count nothing.
"""

from __future__ import annotations

from itertools import zip_longest

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import paced, pausable
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.writes.batch import Batch
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection


@pausable
async def count_keys(op: Operation, c: Collection, written: list[Batch]) -> None:
    """Add the index entries that some stored batches have changed to an operation's totals."""
    has_id_index = not (c.is_clustered or c.is_timeseries)
    for batch in written:
        new_raws = [] if batch.kind == "delete" or batch.leaves else batch.raws
        names = batch.names if batch.records and new_raws else None
        indexes = [index for index in c.secondary if index.ready and index.depends_on(names)]
        if has_id_index and not (batch.records and new_raws):
            op.keys_inserted += len(new_raws)
            op.keys_deleted += len(batch.records)
        for record, raw in paced(zip_longest(batch.records, new_raws), len(indexes) + 1):
            if indexes and raw != b"":  # an update that changes nothing has no new version
                new = bson_codec.decode(raw) if raw else None
                _count_changes(op, indexes, record.peek() if record else None, new)


@pausable
def _count_changes(
    op: Operation, indexes: list[Index], old: Document | None, new: Document | None
) -> None:
    for index in indexes:
        if not (old and new and index.has_same_keys(old, new)):
            before, after = [set(index.keys_of(doc) if doc else ()) for doc in (old, new)]
            op.keys_inserted += len(after - before)
            op.keys_deleted += len(before - after)
