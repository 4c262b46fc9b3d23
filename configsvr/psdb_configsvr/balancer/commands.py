"""The balancer's commands: switching it, asking it, and its settings for a collection."""

from __future__ import annotations

import asyncio
from typing import Any

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.balancer.loop import Balancer, owned_sizes
from psdb_configsvr.balancer.policy import RULES, Placement
from psdb_configsvr.catalog import chunks, store
from psdb_server.arguments.fields import Field
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.member import Member


def _balancer(request: Request[Member]) -> Balancer:
    found: Any = request.node
    balancer: Balancer = found.balancer
    return balancer


async def _set(member: Member, change: Document) -> None:
    await store.ready(member, "settings")
    row = store.find(member, "settings", "balancer") or {"_id": "balancer"}
    store.write(member, [("settings", {**row, **change})])
    await store.settled(member)


async def start(request: Request[Member]) -> Reply:
    """`balancerStart`."""
    await _set(request.node, {"mode": "full", "stopped": False})
    _balancer(request).wake.set()
    return {}


async def stop(request: Request[Member]) -> Reply:
    """`balancerStop`: returns when the round under way has ended."""
    await _set(request.node, {"mode": "off", "stopped": True})
    balancer = _balancer(request)
    while balancer.in_round:
        await asyncio.sleep(0.02)
        request.op.check()
    return {}


async def status(request: Request[Member]) -> Reply:
    """`balancerStatus`."""
    balancer = _balancer(request)
    setting = store.find(request.node, "settings", "balancer") or {}
    off = setting.get("stopped") or setting.get("mode") == "off"
    return {
        "mode": "off" if off else "full",
        "inBalancerRound": balancer.in_round,
        "numBalancerRounds": Int64(balancer.rounds),
        "term": Int64(1),
    }


async def collection_status(request: Request[Member]) -> Reply:
    """`balancerCollectionStatus`."""
    member, ns = request.node, str(request.target)
    split_namespace(ns)
    found = chunks.map_of(member, ns)
    size = found.chunk_bytes
    by_name = {row["_id"]: row for row in store.shards(member)}
    sizes = (await owned_sizes(member)).get(ns, {})
    placed = Placement(member, chunks.map_of(member, ns))
    reply: Document = {"chunkSize": size / 2**20, "balancerCompliant": True}
    for name, rule in RULES.items():
        if rule(placed, by_name, sizes, set()) is not None:
            reply |= {"balancerCompliant": False, "firstComplianceViolation": name, "details": {}}
            break
    return reply


async def configure(request: Request[Member]) -> Reply:
    """`configureCollectionBalancing`."""
    member, args, ns = request.node, request.args, str(request.target)
    split_namespace(ns)
    if args.get("defragmentCollection"):
        raise MongoError(Code.NOT_IMPLEMENTED, "defragmentCollection is not supported by PSDB yet")
    size = args.get("chunkSize")
    if size is not None and not 0 <= size <= 1024:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "invalid value for chunkSize: it must be between 1 and 1024 (megabytes)",
        )
    await store.ready(member, "collections")
    row = store.find(member, "collections", ns)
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
    changed["lastmod"] = DatetimeMS(member.world.clock.now_ms())
    store.write(member, [("collections", changed)])
    return {}


async def allow_migrations(request: Request[Member]) -> Reply:
    """`setAllowMigrations`: whether chunks of a collection may change hands at all."""
    member, ns = request.node, str(request.target)
    split_namespace(ns)
    await store.ready(member, "collections")
    row = store.find(member, "collections", ns)
    if row is None:
        raise MongoError(Code.NAMESPACE_NOT_SHARDED, f"Namespace {ns} is not sharded")
    changed = {name: value for name, value in row.items() if name != chunks.PERMITTED}
    if not request.args["allowMigrations"]:
        changed[chunks.PERMITTED] = False
    store.write(member, [("collections", changed)])
    return {}


COMMANDS = (
    Command(
        "balancerCollectionStatus",
        collection_status,
        target="string",
        admin_only=True,
        help="Whether a collection is balanced.",
    ),
    Command(
        "balancerStart",
        start,
        (Field("maxTimeMS", "any"),),
        target="any",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Switch the balancer on.",
    ),
    Command("balancerStatus", status, target="any", admin_only=True, help="What it does."),
    Command(
        "balancerStop",
        stop,
        (Field("maxTimeMS", "any"),),
        target="any",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Switch the balancer off.",
    ),
    Command(
        "configureCollectionBalancing",
        configure,
        (
            Field("chunkSize", "number"),
            Field("defragmentCollection", "bool"),
            Field("enableAutoMerger", "bool"),
            Field("enableBalancing", "bool"),
        ),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Settings of the balancer for a collection.",
    ),
    Command(
        "setAllowMigrations",
        allow_migrations,
        (Field("allowMigrations", "bool", required=True),),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Whether chunks of a collection may move.",
    ),
)
