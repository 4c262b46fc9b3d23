"""A collection takes another one's name: the end of a resharding, and of a renaming.

The config servers tell of a committed replacement until all shards have carried it out, and a shard
does so before it opens a section. What is owned is logged first, then the name changes. Between the
two a secondary refuses old versions and new ones (`Versions.mismatch`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.values import Document
from psdb_shardsvr.catalog.collections import dropped
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.state import ShardingState

if TYPE_CHECKING:
    from psdb_store.write_unit import WriteUnit


async def carry_out(migrations: Migrations, block: Any, replacement: Document) -> None:
    """Give the collection `from` with this `uuid` the name `to`; what has that name goes."""
    source, target = replacement["from"], replacement["to"]
    news = await migrations.sharding.news_of(target)
    await migrations.sharding.records.ready()
    if migrations.sharding.records.find(names.COORDINATORS, block) is None:
        return  # the section is open again: this news may be old
    is_primary = (news["database"] or {}).get("primary") == migrations.identity.shard_name
    engine, uuid = migrations.storage.engine, bytes(replacement["uuid"])
    migrations.successors.pop(uuid, None)
    with engine.unit() as unit:
        if is_primary and "event" in replacement:
            migrations.sharding.records.put(
                unit, names.KEYS, {"_id": target, **replacement["event"]}
            )
        _note(migrations.sharding, unit, replacement, news["ownership"])
        unit.commit()
    db, _, name = target.partition(".")
    new, old = engine.catalog.by_uuid.get(uuid), engine.collection(db, name)
    if new is old:
        return
    if new is not None:
        # Of all parts' renamings change streams show one, and none of a resharding.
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
    """Have ownership and range deletions follow the collection to its new name."""
    source, target = replacement["from"], replacement["to"]
    for task in [*sharding.tasks(source), *sharding.tasks(target)]:
        if task["collectionUuid"] == replacement["uuid"]:
            sharding.records.put(unit, names.DELETIONS, {**task, "nss": target})
        else:
            sharding.records.remove(unit, names.DELETIONS, task["_id"])
    for ns in (source, target):
        sharding.records.remove(unit, names.DELETED, ns)
    sharding.records.remove(unit, names.KEYS, source)
    if ownership is not None:
        sharding.note_ownership(unit, target, ownership)
