"""The documents that a shard does not own, orphans and outdated copies: size and deletion."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import compress
from operator import not_
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import LARGE_BYTES, yield_point
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_shardsvr.migration.cloning import size_of
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.large_copies import compute_copy
from psdb_shardsvr.sharding.documents import DELETIONS
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.writes import units
from psdb_store.indexes.index import indexed_fields
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.rows import Rows, deletes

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
            latest = collection.get_all([record.rid for record in records[span]])
            if large is not None and latest and large.old is latest[0]:
                if (own and own.owns(large.old_document)) or large.apply(unit, latest[0]):
                    del latest[0]
            if (rows := _deletes_of_orphans(collection, latest, own)).rids:
                unit.write(rows)
            unit.commit()
        await yield_point()


def _deletes_of_orphans(c: Collection, records: list[Record], own: Ownership | None) -> Rows:
    """Return the rows that delete the orphans. The check and the indexes share one decoding."""
    rows = deletes(c, records)
    if own is None or not records:
        return rows
    fields = indexed_fields(c.secondary)
    of_key = [name.partition(".")[0] for name in own.pattern.names]
    rows.decode(None if fields is None else ["_id", *of_key, *fields])
    are_owned = list(map(own.ranges.contains, own.pattern.keys(rows.old_docs)))
    return deletes(c, list(compress(records, map(not_, are_owned)))) if any(are_owned) else rows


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
