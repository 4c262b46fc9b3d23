"""The documents that a shard does not own, orphans and outdated copies: size and deletion."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import LARGE_BYTES, yield_point
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_shardsvr.migration.cloning import size_of
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.large_copies import compute_copy
from psdb_shardsvr.sharding.documents import DELETIONS
from psdb_shardsvr.writes import units
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState
    from psdb_store.engine import Engine

_POLL_SECONDS: Final = 0.05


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
            large = await compute_copy(engine, collection, first, None, by)
        await collection.until_free()
        check()
        if collection.dropped:
            return
        own = sharding.ownership(collection.ns)
        with engine.unit(by) as unit:
            for latest in filter(None, [collection.get(record.rid) for record in records[span]]):
                copy = large if large is not None and large.old is latest else None
                if own is not None and own.owns(copy.old_document if copy else latest.document()):
                    continue
                if copy is None or not copy.apply(unit, latest):
                    unit.delete(collection, latest)
            unit.commit()
        await yield_point()


async def delete_now(migrations: Migrations, tasks: list[Document]) -> None:
    """End the delay of some range deletions, and wait until they have finished."""
    records = migrations.sharding.records
    while tasks:
        await records.ready()
        tasks = list(filter(None, (records.find(DELETIONS, task["_id"]) for task in tasks)))
        engine = migrations.storage.engine
        with engine.unit() as unit:
            for task in tasks:
                if task["whenToClean"] != "now":
                    records.put(unit, DELETIONS, {**task, "whenToClean": "now"})
            unit.commit()
        migrations.wake.set()
        await asyncio.sleep(_POLL_SECONDS if tasks else 0)


async def size_of_orphans(
    migrations: Migrations, collection: Collection, pause: Callable[[int], Any]
) -> tuple[int, int]:
    """Return the size in bytes and the number of a collection's orphans.

    A range that waits for its delay does not change, so it is measured only once.
    """
    size = count = 0
    for task in migrations.sharding.tasks(collection.ns):
        identifier, pattern = bytes(task["_id"]), KeyPattern(task["keyPattern"])
        found = migrations.orphan_sizes.get(identifier)
        if found is None:
            found = await size_of(collection, pattern, *pattern.range_of(task["range"]), pause)
            if identifier in migrations.orphan_sizes:
                migrations.orphan_sizes[identifier] = found
        size, count = size + found[0], count + found[1]
    return min(size, collection.data_size_bytes), min(count, collection.count)
