"""Dropping a sharded collection on all shards.

It leaves the catalog in the entry that begins the change. Until all shards have dropped their
parts, the name cannot be used again.
"""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.catalog.zones import with_chunks
from psdb_configsvr.shards.participants import command_on
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase


async def _forget(change: Coordinator[ClusterContext]) -> bool:
    """Take a collection out of the catalog; False when no shard has a part of it to drop.

    The zones of either kind of collection go with it.
    """
    cluster, ns = change.context, change.ns
    await cluster.store.ready("chunks", "collections", "tags", COORDINATORS)
    gone = with_chunks(cluster.store, ns)
    row = cluster.store.find("collections", ns)
    if row is None:
        if gone:
            cluster.store.write([], gone)
            await cluster.store.settled()
        change.tell({"dropped": False})
        return False
    change.begin_with([], [("collections", ns), *gone], uuid=row["uuid"])
    await cluster.store.settled()
    await cluster.store.note("dropCollection.start", ns, {})
    return True


async def _drop_parts(change: Coordinator[ClusterContext]) -> None:
    """Have every shard drop its part; one that is away does not keep the others from it."""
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
    begin=_forget,
    locks=lambda document: (document["_id"],),
    lends_locks=True,
    late="is dropped, but not on all shards yet",
)
