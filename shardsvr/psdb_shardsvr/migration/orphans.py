"""Deletion of documents that a shard does not own: orphans, and outdated copies."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from psdb_base.scheduling.pausing import LARGE_BYTES, yield_point
from psdb_shardsvr.migration.large_copies import plan_copy
from psdb_shardsvr.writes import units
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState
    from psdb_store.engine import Engine


async def delete_orphans(
    sharding: ShardingState,
    engine: Engine,
    collection: Collection,
    records: list[Record],
    by: str,
    check: Callable[[], None] = lambda: None,
) -> None:
    """Delete those of the records that still exist and that this shard does not own.

    `by` is the origin to log. `check` runs before each write unit, and may raise.
    """
    for span in units.spans([len(record.raw) for record in records]):
        first, large = records[span.start], None
        if len(first.raw) >= LARGE_BYTES:
            large = await plan_copy(engine, collection, first, None)
        await collection.until_free()
        check()
        if collection.dropped:
            return
        own = sharding.ownership(collection.ns)
        with engine.unit(by) as unit:
            for latest in filter(None, [collection.get(record.rid) for record in records[span]]):
                planned = large if large is not None and large.old is latest else None
                if own is not None and own.owns(
                    planned.old_document if planned else latest.document()
                ):
                    continue
                if planned is None or not planned.apply(unit, latest):
                    unit.delete(collection, latest)
            unit.commit()
        await yield_point()
