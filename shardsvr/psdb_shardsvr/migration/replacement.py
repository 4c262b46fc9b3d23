"""Replacement of one collection by another, the last step of resharding and of a sharded rename.

The config servers report a committed replacement until every shard has applied it, and a shard
applies it before leaving the critical section. The ownership is logged first, then the rename. In
between, a secondary rejects both old and new shard versions (`ShardVersionCheck.mismatch`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.documents.values import Document
from psdb_shardsvr.catalog.collections import dropped
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.state import ShardingState

if TYPE_CHECKING:
    from psdb_store.write_unit import WriteUnit


async def replace_target(migrations: Migrations, block: Any, replacement: Document) -> None:
    """Rename the collection with this `uuid` from `from` to `to`, dropping the target."""
    source, target = replacement["from"], replacement["to"]
    metadata = await migrations.sharding.fetch_metadata(target)
    await migrations.sharding.records.ready()
    if migrations.sharding.records.find(names.COORDINATORS, block) is None:
        return  # the critical section has ended, so the fetched metadata may be stale
    is_primary = (metadata["database"] or {}).get("primary") == migrations.identity.shard_name
    engine, uuid = migrations.storage.engine, bytes(replacement["uuid"])
    migrations.successors.pop(uuid, None)
    with engine.unit() as unit:
        if is_primary and "event" in replacement:
            migrations.sharding.records.put(
                unit, names.KEYS, {"_id": target, **replacement["event"]}
            )
        _note(migrations.sharding, unit, replacement, metadata["ownership"])
        unit.commit()
    db, _, name = target.partition(".")
    new, old = engine.catalog.by_uuid.get(uuid), engine.collection(db, name)
    if new is old:
        return
    if new is not None:
        # Change streams show a rename once, on the primary shard, and hide a resharding's rename.
        by = "" if is_primary and replacement.get("shown") else "migration"
        await migrations.catalog.change(
            engine.rename_collection(new, db, name, drop_target=True, by=by)
        )
        await migrations.cursors.fail(source, dropped(new))
    elif old is not None:
        await migrations.catalog.change(engine.drop_collection(old, "migration"))
    if old is not None:
        await migrations.cursors.fail(target, dropped(old))


def _note(
    sharding: ShardingState, unit: WriteUnit, replacement: Document, ownership: Document | None
) -> None:
    """Move the ownership and the range deletions to the collection's new name."""
    source, target = replacement["from"], replacement["to"]
    for task in [*sharding.tasks(source), *sharding.tasks(target)]:
        if task["collectionUuid"] == replacement["uuid"]:
            sharding.records.put(unit, names.DELETIONS, {**task, "nss": target})
        else:
            sharding.records.remove(unit, names.DELETIONS, task["_id"])
    # The mark is already under the new name if this step is repeated. A needless one is harmless.
    rows = [sharding.records.find(names.DELETED, ns) for ns in (source, target)]
    for ns in (source, target):
        sharding.records.remove(unit, names.DELETED, ns)
    if any(row and row.get(names.HAS_STRANDED) for row in rows):
        mark = {"_id": target, "ranges": [], names.HAS_STRANDED: True}
        sharding.records.put(unit, names.DELETED, mark)
    sharding.records.remove(unit, names.KEYS, source)
    if ownership is not None:
        sharding.store_ownership(unit, target, ownership)
