"""The router of a single-process cluster, which stands in for a `mongod`.

Drivers must see a mongos, or they would not use transactions. But clients cannot reach the shard,
so the router also answers the requests that applications send only to a `mongod`, and reports its
own address as that of the shard and of the config server.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import join_address, split_address
from psdb_base.identifiers.namespaces import LOCAL
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.commands import routed
from psdb_router.commands.admin.cluster import list_databases, list_shards
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.commands.status import query_metrics
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.peers.shards import CONFIG_IN_PROCESS
from psdb_shardsvr.member import Member

_IN_PROCESS: Final = CONFIG_IN_PROCESS.partition("/")[2]
_OPLOG: Final = "oplog.rs"


class _Routing(RoutingTable):
    """Places the database `local` on the router's own shard."""

    own_shard = ""

    def own_target(self) -> ShardTarget:
        return ShardTarget(self.own_shard, self._shards[self.own_shard][1], None)

    def known(self, db: str, name: str) -> ShardTarget | ChunkMap | None:
        if db != LOCAL:
            return super().known(db, name)
        return None if name == _OPLOG else self.own_target()

    async def find(self, db: str, name: str, *, create: bool = False) -> ShardTarget | ChunkMap:
        if (db, name) == (LOCAL, _OPLOG):  # an empty result would keep a tailing client waiting
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Can't read local.oplog.rs through a router. Use a change stream, or start a "
                "replica set with `psdb up --replset NAME`",
            )
        return await super().find(db, name, create=create)

    async def primary_target(self, db: str, *, create: bool) -> ShardTarget:
        if db == LOCAL:
            return self.own_target()
        return await super().primary_target(db, create=create)


class LocalRouter(Router):
    """A router with a config server and one shard in its own process."""

    routing_table = _Routing
    routing: _Routing
    config: Member
    shard: Member

    def attach(self, config: Member, shard: Member, shard_name: str) -> None:
        self.config, self.shard, self.routing.own_shard = config, shard, shard_name
        self.optimizations.share_counts(shard.optimizations)

    def check_database(self, name: str) -> None:
        if name != LOCAL:
            super().check_database(name)

    def status_sections(self) -> Document:
        sections = self.shard.status_sections()  # the shard has no port on which to report them
        sections["metrics"] |= query_metrics(self, self.shard.operations.counters)
        targeted = self.targeting.describe()
        sections.setdefault("shardingStatistics", {})["numHostsTargeted"] = targeted
        return sections


async def _on_own_shard(request: Request[Any]) -> Any:
    router: LocalRouter = request.node
    return await router.forwarder.forward(request, router.routing.own_target().channel)


async def _profile(request: Request[Any]) -> Any:
    """Configure a database's profiler. The slow-operation settings apply to the whole process."""
    router: LocalRouter = request.node
    target = await router.routing.primary_target(request.db, create=False)
    reply = await router.forwarder.forward(request, target.channel, target.routed)
    changed = router.config if target.channel is router.routing.config.channel else router.shard
    for node in (router, router.config, router.shard):
        node.slow_log.slow_ms = changed.slow_log.slow_ms
        node.slow_log.sample_rate = changed.slow_log.sample_rate
    return reply


def _reachable(host: str, request: Request[Any]) -> str:
    """Replace the stored `host` of a server in this process by the address that the client used.

    The result names no replica set, because a driver would then reject the router's `hello`.
    """
    if not host.endswith(_IN_PROCESS):
        return host
    name, port = split_address(request.node.host)
    return join_address(request.connection.own_address or name, port)


async def _list_shards(request: Request[Any]) -> Any:
    rows = await request.node.routing.shard_rows()
    return {"shards": [row | {"host": _reachable(row["host"], request)} for row in rows]}


async def _list_databases(request: Request[Any]) -> Any:
    """Hide `config` from mongodump, because mongorestore refuses a full dump that contains it.

    The database stays if it holds something that the rest of the dump lacks: a shard key.
    """
    router: LocalRouter = request.node
    if (request.connection.client or {}).get("application", {}).get("name") != "mongodump":
        return await list_databases(request)
    query = {"unsplittable": {"$ne": True}, "_id": {"$ne": "config.system.sessions"}}
    sharded = await router.routing.config.from_primary(
        "config", {"count": "collections", "query": query}
    )
    is_cluster = sharded["n"] or len(await router.routing.shard_rows()) > 1
    return await list_databases(request, omitted="" if is_cluster else "config")


async def _shard_map(request: Request[Any]) -> Any:
    from psdb_router.commands.admin.sharding import shard_map

    reply: Any = await shard_map(request)
    return {
        "map": {name: _reachable(host, request) for name, host in reply["map"].items()},
        **{
            field: {_reachable(host, request): name for host, name in reply[field].items()}
            for field in ("hosts", "connStrings")
        },
    }


def _mongod_commands() -> Iterable[Command]:
    from psdb_router.commands.forwarding import route_for

    yield route_for("cloneCollectionAsCapped")
    yield route_for("compact", sharded=routed.catalog.on_all)
    yield route_for("dbHash", database_level=True)
    yield route_for("profile", custom=_profile, database_level=True)
    yield route_for("reIndex", sharded=routed.catalog.on_all)
    yield route_for("top", custom=_on_own_shard, database_level=True)
    yield replace(ROUTER_COMMANDS["getShardMap"], run=_shard_map)


def _first_commands() -> Iterable[Command]:
    own: dict[Any, Any] = {list_databases: _list_databases, list_shards: _list_shards}
    for row in ROUTER_COMMANDS.parts[0]():
        yield replace(row, run=own[row.run]) if row.run in own else row


# After the commands that every application uses, so that those do not load this part.
LOCAL_ROUTER_COMMANDS: Final = CommandTable(
    _first_commands, ROUTER_COMMANDS.parts[1], _mongod_commands, *ROUTER_COMMANDS.parts[2:]
)
