"""The coordinator that drops a sharded collection on all shards.

Once the shards hold back the collection's writes (`psdb_configsvr.shards.barriers`), one log entry
starts the operation and removes the collection from the catalog. Each shard lowers its barrier when
it drops its part. The name cannot be sharded again until every shard has done so.
"""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.catalog.zones import with_chunks
from psdb_configsvr.shards.barriers import prepare_drop
from psdb_configsvr.shards.participants import command_on
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock
from psdb_shardsvr.sharding import critical_sections


async def _remove_from_catalog(change: Coordinator[ClusterContext]) -> bool:
    """Remove a collection from the catalog, and return whether shards have parts to drop.

    Zone ranges are removed even if the collection is not sharded.
    """
    cluster, ns = change.context, change.ns
    await cluster.store.ready("chunks", "collections", "tags", COORDINATORS)
    row = cluster.store.find("collections", ns)
    if row is None:
        if removals := with_chunks(cluster.store, ns):
            cluster.store.write([], removals)
            await cluster.store.settled()
        change.respond({"dropped": False})
        return False
    if change.document.get("uuid", row["uuid"]) != row["uuid"]:
        change.respond({"dropped": False})  # the router starts again, and reports the mismatch
        return False
    of_database = cluster.store.find(COORDINATORS, ns.partition(".")[0])
    if of_database is None or of_database["op"] != "dropDatabase":  # which has its own barriers
        await prepare_drop(change, [row])
    change.begin_with([], [("collections", ns), *with_chunks(cluster.store, ns)], uuid=row["uuid"])
    await cluster.store.settled()
    await cluster.store.note("dropCollection.start", ns, {})
    return True


async def _drop_parts(change: Coordinator[ClusterContext]) -> None:
    """Drop the collection on every shard, continuing past shards that are unreachable."""
    cluster, ns = change.context, change.ns
    failed: MongoError | None = None
    blocked = change.document.get("blocked", ())
    # Writes are waiting on those, and should not also wait for another shard that is down.
    for shard in sorted(cluster.store.shards(), key=lambda row: row["_id"] not in blocked):
        try:
            await command_on(
                cluster,
                shard["_id"],
                {"_shardsvrDropPart": 1, "ns": ns, "uuid": change.document["uuid"]},
            )
        except MongoError as error:
            failed = MongoError(error.code, f"on {shard['_id']}: {error}")
    if failed is not None:
        raise failed
    change.end_phase()
    await cluster.store.settled()
    await cluster.store.note("dropCollection", ns, {})


DROP = Kind(
    "drop",
    "DropCollectionCoordinator",
    COORDINATORS,
    (Phase("dropParts", _drop_parts),),
    begin=_remove_from_catalog,
    locks=own_lock,
    releases_locks=True,
    late="is dropped, but not on all shards yet",
    barrier=critical_sections.DROP,
    destroys=True,
)
