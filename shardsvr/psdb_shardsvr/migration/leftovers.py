"""The copies that a failed `movePrimary` leaves on its recipient.

A move deletes what it made, and nothing else: the recipient may also hold a collection that a
client has written directly. Each copy is therefore recorded in the log before it is created. Any
later primary asks the config server for the move's outcome, and drops the copies or the records.

A copy has the UUID of its original, so a later move could adopt it, with documents that have since
been deleted. `clear_way` prevents that, also for the copies of 0.7.0 and earlier, which have no
record. The callers of this module's functions hold `IncomingDatabases.step`.
"""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.catalog.collections import dropped
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding.documents import COPIES
from psdb_store.records.collection import Collection


async def record(migrations: Migrations, move: Any, ns: str, uuid: Any) -> None:
    await migrations.catalog.for_write("config", COPIES)
    await migrations.sharding.records.write(put=[(COPIES, {"_id": ns, "move": move, "uuid": uuid})])


async def settle(migrations: Migrations, *, superseded: str = "") -> None:
    """Apply the outcomes of the recorded moves that have ended.

    Args:
        superseded: A database whose recorded moves have ended, even if their outcomes were pruned.
    """
    sharding, moves = migrations.sharding, dict[tuple[str, Any], list[Document]]()
    for row in sharding.records.all(COPIES):
        moves.setdefault((row["_id"].partition(".")[0], row["move"]), []).append(row)
    for (db, move), rows in moves.items():
        reply = await sharding.fetch_outcome(db, move)
        if reply["outcome"] != "committed" and not _is_primary(migrations, reply):
            if reply["outcome"] is None and db != superseded:
                continue
            migrations.arrivals.end(db, move)
            for row in rows:
                if (copy := await _unused(migrations, row["uuid"])) is not None:
                    await _drop(migrations, copy)
        await sharding.records.write(remove=[(COPIES, row["_id"]) for row in rows])


async def clear_way(migrations: Migrations, ns: str, uuid: Any, *, keeps_empty: bool) -> None:
    """Drop an outdated copy of a collection that its owner is about to send.

    Args:
        keeps_empty: An empty one may be the result of this very request, if that is repeated.
    """
    records = migrations.sharding.records
    found = migrations.storage.engine.catalog.by_uuid.get(bytes(uuid))
    if found is None or migrations.sharding.ownership(found.ns) is not None:
        return  # the documents of a tracked collection are orphans or stranded
    is_kept = keeps_empty and found.ns == ns and not found.count
    if not is_kept and await _unused(migrations, uuid) is not None:
        if any(c.ns == found.ns and not c.outlives for c in migrations.cursors.open.values()):
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                f"a cursor is reading the outdated copy {found.ns} on shard "
                f"{migrations.identity.shard_name}",
            )
        await _drop(migrations, found)
    if records.find(COPIES, found.ns) is not None:
        await records.write(remove=[(COPIES, found.ns)])


async def _unused(migrations: Migrations, uuid: Any) -> Collection | None:
    """Return a collection if the config server confirms that this shard owns no part of it."""
    sharding, found = (
        migrations.sharding,
        migrations.storage.engine.catalog.by_uuid.get(bytes(uuid)),
    )
    if found is None or sharding.tasks(found.ns):
        return None
    reply = await sharding.fetch_metadata(found.ns)
    is_owner = _is_primary(migrations, reply) or (reply["ownership"] or {}).get("ranges")
    return None if is_owner or found.dropped or sharding.tasks(found.ns) else found


def _is_primary(migrations: Migrations, reply: Document) -> bool:
    return bool((reply["database"] or {}).get("primary") == migrations.identity.shard_name)


async def _drop(migrations: Migrations, copy: Collection) -> None:
    await migrations.catalog.change(migrations.storage.engine.drop_collection(copy, "migration"))
    await migrations.cursors.fail(copy.ns, dropped(copy))
