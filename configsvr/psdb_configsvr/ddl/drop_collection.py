"""The coordinator that drops a sharded collection on all shards.

Once the shards hold back the collection's writes (`psdb_configsvr.shards.barriers`), one log entry
starts the operation and removes the collection from the catalog. Each shard lowers its barrier when
it drops its part. The name cannot be sharded again until every shard has done so.
"""

from __future__ import annotations

import asyncio

from psdb_base.errors import MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.catalog.zones import with_chunks
from psdb_configsvr.shards.barriers import prepare_drop
from psdb_configsvr.shards.participants import command_on
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock
from psdb_shardsvr.sharding import critical_sections


class _CollectionDrop(Coordinator[ClusterContext]):
    emptied: frozenset[str] = frozenset()
    """The shards that this primary knows to have dropped their parts."""


def has_dropped_part(cluster: ClusterContext, ns: str, shard: str) -> bool:
    """Return whether an unfinished drop has ended on a shard, which may then reuse the name."""
    return any(
        isinstance(change, _CollectionDrop) and change.ns == ns and shard in change.emptied
        for change in cluster.coordinators.running
    )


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


async def _drop_parts(change: _CollectionDrop) -> None:
    """Drop the collection on all shards at once, so that one which is down delays no other."""
    cluster, ns = change.context, change.ns

    async def drop_part(shard: str) -> None:
        command = {"_shardsvrDropPart": 1, "ns": ns, "uuid": change.document["uuid"]}
        try:
            await command_on(cluster, shard, command)
        except MongoError as error:
            raise MongoError(error.code, f"on {shard}: {error}") from None
        change.emptied |= {shard}

    shards = [row["_id"] for row in cluster.store.shards() if row["_id"] not in change.emptied]
    for outcome in await asyncio.gather(*map(drop_part, shards), return_exceptions=True):
        if outcome is not None:
            raise outcome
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
    make=_CollectionDrop,
)
