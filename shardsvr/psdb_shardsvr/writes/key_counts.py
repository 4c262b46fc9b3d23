"""The profiler's `keysInserted` and `keysDeleted`.

They are derived from the documents after a profiled write, so that other writes count nothing.
"""

from __future__ import annotations

from itertools import zip_longest

from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import paced, pausable
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.writes.batch import Batch
from psdb_store.records.collection import Collection


@pausable
async def count_keys(op: Operation, c: Collection, written: list[Batch]) -> None:
    """Add the index entries that some stored batches have changed to an operation's totals."""
    indexes = [index for index in c.secondary if index.ready]
    if not (c.is_clustered or c.is_timeseries):
        indexes.append(c.indexes["_id_"])
    for batch in written:
        new_raws = [] if batch.kind == "delete" or batch.leaves else batch.raws
        for record, raw in paced(zip_longest(batch.records, new_raws), len(indexes) + 1):
            if raw == b"":  # the update has changed nothing
                continue
            versions = record and record.peek(), raw and bson_codec.decode(raw)
            for index in indexes:
                old, new = [set(index.keys_of(doc) if doc else ()) for doc in versions]
                op.keys_inserted += len(new - old)
                op.keys_deleted += len(old - new)
