"""The router of a single-process cluster, which stands in for a `mongod`.

Drivers must see a mongos, or they would not use transactions. But clients cannot reach the shard,
so the router also answers the requests that applications send only to a `mongod`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.identifiers.namespaces import LOCAL
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable, Target
from psdb_router.commands import routed
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.command_table import CommandTable
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member


class _Routing(RoutingTable):
    """Places the database `local` on the router's own shard."""

    own_shard = ""

    def own_target(self) -> Target:
        return Target(self.own_shard, self._shards[self.own_shard][1], None)

    def known(self, db: str, name: str) -> Target | ChunkMap | None:
        return self.own_target() if db == LOCAL else super().known(db, name)

    async def primary_target(self, db: str, *, create: bool) -> Target:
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
        return self.shard.status_sections()


async def _on_own_shard(request: Request[Any]) -> Any:
    router: LocalRouter = request.node
    return await router.forwarder.forward(request, router.routing.own_target().channel)


async def _profile(request: Request[Any]) -> Any:
    """Configure a database's profiler. The slow-operation settings apply to the whole process."""
    router: LocalRouter = request.node
    target = await router.routing.primary_target(request.db, create=False)
    reply = await router.forwarder.forward(request, target.channel, target.routed)
    changed = router.config if target.channel is router.routing.config else router.shard
    for node in (router, router.config, router.shard):
        node.slow_log.slow_ms = changed.slow_log.slow_ms
        node.slow_log.sample_rate = changed.slow_log.sample_rate
    return reply


def _mongod_commands() -> Iterable[Command]:
    from psdb_router.commands.forwarding import Route

    routing: dict[str, dict[str, Any]] = {
        "cloneCollectionAsCapped": {},
        "compact": {"sharded": routed.catalog.on_all},
        "dbHash": {"database_level": True},
        "profile": {"custom": _profile, "database_level": True},
        "reIndex": {"sharded": routed.catalog.on_all},
        "top": {"custom": _on_own_shard, "database_level": True},
    }
    shared = ("fields", "target", "strict", "admin_only", "read_concern", "write_concern", "help")
    for name, properties in routing.items():
        row = MEMBER_COMMANDS[name]
        yield Route(name, **{field: getattr(row, field) for field in shared}, **properties)


# After the commands that every application uses, so that those do not load this part.
LOCAL_ROUTER_COMMANDS: Final = CommandTable(
    *ROUTER_COMMANDS.parts[:2], _mongod_commands, *ROUTER_COMMANDS.parts[2:]
)
