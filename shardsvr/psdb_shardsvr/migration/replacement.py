"""A collection takes another one's name: the end of a resharding, and of a renaming.

The config servers tell of a committed replacement until all shards have carried it out, and a shard
does so before it opens a section. What is owned is logged first, then the name changes. Between the
two a secondary refuses old versions and new ones (`Versions.mismatch`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.values import Document
from psdb_shardsvr.catalog.collections import dropped
from psdb_shardsvr.sharding import documents as names

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState
    from psdb_store.write_unit import WriteUnit


async def carry_out(state: ShardingState, block: Any, replacement: Document) -> None:
    """Give the collection `from` with this `uuid` the name `to`; what has that name goes."""
    member, source, target = state.member, replacement["from"], replacement["to"]
    news = await state.news_of(target)
    await state.records.ready()
    if state.records.find(names.COORDINATORS, block) is None:
        return  # the section is open again: this news may be old
    is_primary = (news["database"] or {}).get("primary") == member.identity.shard_name
    engine, uuid = member.engine, bytes(replacement["uuid"])
    state.successors.pop(uuid, None)
    with engine.unit() as unit:
        if is_primary and "event" in replacement:
            state.records.put(unit, names.KEYS, {"_id": target, **replacement["event"]})
        _note(state, unit, replacement, news["ownership"])
        unit.commit()
    db, _, name = target.partition(".")
    new, old = engine.catalog.by_uuid.get(uuid), engine.collection(db, name)
    if new is old:
        return
    if new is not None:
        # Of all parts' renamings change streams show one, and none of a resharding.
        by = "" if is_primary and replacement.get("shown") else "migration"
        await member.catalog.change(
            engine.rename_collection(new, db, name, drop_target=True, by=by)
        )
        await member.cursors.fail(source, dropped(new))
    elif old is not None:
        await member.catalog.change(engine.drop_collection(old, "migration"))
    if old is not None:
        await member.cursors.fail(target, dropped(old))


def _note(
    state: ShardingState, unit: WriteUnit, replacement: Document, ownership: Document | None
) -> None:
    """Have ownership and range deletions follow the collection to its new name."""
    source, target = replacement["from"], replacement["to"]
    for task in [*state.tasks(source), *state.tasks(target)]:
        if task["collectionUuid"] == replacement["uuid"]:
            state.records.put(unit, names.DELETIONS, {**task, "nss": target})
        else:
            state.records.remove(unit, names.DELETIONS, task["_id"])
    for ns in (source, target):
        state.records.remove(unit, names.DELETED, ns)
    state.records.remove(unit, names.KEYS, source)
    if ownership is not None:
        state.note_ownership(unit, target, ownership)
