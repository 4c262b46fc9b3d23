"""Commands that start, stop, inspect and configure the balancer."""

from __future__ import annotations

import asyncio

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_configsvr.balancer.status import of_cluster, of_collection
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.store import CatalogStore
from psdb_configsvr.member import ConfigMember
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind


async def _switch(store: CatalogStore, *, on: bool) -> None:
    await store.ready("settings")
    row = store.find("settings", "balancer") or {"_id": "balancer"}
    row = {**row, "mode": "full" if on else "off", "stopped": not on}
    merger = store.find("settings", "automerge") or {"_id": "automerge"}
    store.write([("settings", row), ("settings", {**merger, "enabled": on})])
    await store.note("balancer.start" if on else "balancer.stop", "", {}, collection="actionlog")
    await store.settled()


async def start(request: Request[ConfigMember]) -> Reply:
    await _switch(request.node.cluster.store, on=True)
    request.node.balancer.wake.set()
    return {}


async def stop(request: Request[ConfigMember]) -> Reply:
    """Disable the balancer and wait for the current round to end."""
    await _switch(request.node.cluster.store, on=False)
    balancer = request.node.balancer
    while balancer.in_round:
        await asyncio.sleep(0.02)
        request.op.check()
    return {}


async def status(request: Request[ConfigMember]) -> Reply:
    balancer = request.node.balancer
    settings = balancer.settings()
    return {
        "mode": "full" if settings.is_on else "off",
        "inBalancerRound": balancer.in_round,
        "numBalancerRounds": Int64(balancer.rounds),
        "term": Int64(1),
    } | ({"warnings": settings.warnings} if settings.warnings else {})


async def collection_status(request: Request[ConfigMember]) -> Reply:
    """Report whether a collection is balanced, and otherwise what is left and why."""
    split_namespace(str(request.target))
    return await of_collection(request.node.balancer, str(request.target))


async def monitored_status(request: Request[ConfigMember]) -> Reply:
    """Like `collection_status`. The empty namespace stands for all sharded collections."""
    if request.target:
        return await collection_status(request)
    return await of_cluster(request.node.balancer)


async def configure(request: Request[ConfigMember]) -> Reply:
    """Set a collection's chunk size, and whether it is balanced and automatically merged."""
    cluster, args, ns = request.node.cluster, request.args, str(request.target)
    split_namespace(ns)
    if args.get("defragmentCollection"):
        raise MongoError(Code.NOT_IMPLEMENTED, "defragmentCollection is not supported by PSDB yet")
    size = args.get("chunkSize")
    if size is not None and not 0 <= size <= 1024:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "invalid value for chunkSize: it must be between 1 and 1024 (megabytes)",
        )
    await cluster.store.ready("collections")
    row = cluster.store.find("collections", ns)
    if row is None:
        raise MongoError(Code.NAMESPACE_NOT_SHARDED, f"Namespace {ns} is not sharded")
    changed = dict(row)
    if size == 0:
        changed.pop("maxChunkSizeBytes", None)
    elif size is not None:
        changed["maxChunkSizeBytes"] = Int64(int(size * 2**20))
    if "enableAutoMerger" in args:
        changed["enableAutoMerge"] = args["enableAutoMerger"]
    if "enableBalancing" in args:
        changed["noBalance"] = not args["enableBalancing"]
    changed["lastmod"] = DatetimeMS(cluster.store.world.clock.now_ms())
    cluster.store.write([("collections", changed)])
    return {}


async def allow_migrations(request: Request[ConfigMember]) -> Reply:
    """Allow or forbid all migrations of a collection, including manual ones."""
    cluster, ns = request.node.cluster, str(request.target)
    split_namespace(ns)
    await cluster.store.ready("collections")
    row = cluster.store.find("collections", ns)
    if row is None:
        raise MongoError(Code.NAMESPACE_NOT_SHARDED, f"Namespace {ns} is not sharded")
    changed = {name: value for name, value in row.items() if name != chunks.PERMITTED}
    if not request.args["allowMigrations"]:
        changed[chunks.PERMITTED] = False
    cluster.store.write([("collections", changed)])
    return {}


COMMANDS = (
    bind("balancerCollectionStatus", collection_status),
    bind("balancerStart", start),
    bind("balancerStatus", status),
    bind("balancerStop", stop),
    bind("configureCollectionBalancing", configure),
    bind("psdbBalancerStatus", monitored_status),
    bind("setAllowMigrations", allow_migrations),
)
