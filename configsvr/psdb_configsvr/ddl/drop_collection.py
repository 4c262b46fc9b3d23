"""The coordinator that drops a sharded collection on all shards.

The log entry that starts the operation also removes the collection from the catalog. The name
cannot be reused until every shard has dropped its part.
"""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.catalog.zones import with_chunks
from psdb_configsvr.shards.participants import command_on
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock


async def _remove_from_catalog(change: Coordinator[ClusterContext]) -> bool:
    """Remove a collection from the catalog, and return whether shards have parts to drop.

    Zone ranges are removed even if the collection is not sharded.
    """
    cluster, ns = change.context, change.ns
    await cluster.store.ready("chunks", "collections", "tags", COORDINATORS)
    removals = with_chunks(cluster.store, ns)
    row = cluster.store.find("collections", ns)
    if row is None:
        if removals:
            cluster.store.write([], removals)
            await cluster.store.settled()
        change.respond({"dropped": False})
        return False
    if change.document.get("uuid", row["uuid"]) != row["uuid"]:
        change.respond({"dropped": False})  # the router starts again, and reports the mismatch
        return False
    change.begin_with([], [("collections", ns), *removals], uuid=row["uuid"])
    await cluster.store.settled()
    await cluster.store.note("dropCollection.start", ns, {})
    return True


async def _drop_parts(change: Coordinator[ClusterContext]) -> None:
    """Drop the collection on every shard, continuing past shards that are unreachable."""
    cluster, ns = change.context, change.ns
    failed: MongoError | None = None
    for shard in cluster.store.shards():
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
)
