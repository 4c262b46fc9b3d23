"""A single-process cluster: a router, a config server and shards on one event loop.

These are the same server objects as in a multi-process cluster, but they exchange messages through
function calls instead of sockets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from msgspec.structs import replace

from psdb.launch.local_router import LOCAL_ROUTER_COMMANDS, LocalRouter
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.optimizations import DISABLED
from psdb_server.parameters import PARAMETERS
from psdb_server.peers.shards import CONFIG_IN_PROCESS, LocalShard, Shard, connect_over_network
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_shardsvr.search.registry import DELAY as SEARCH_DELAY
from psdb_wire.connection import Connection
from psdb_wire.frames import Message
from psdb_world.ports import World

SHARD_NAME: Final = "shard0"
_RECOVERY_SECONDS: Final = 120


def host_of(shard: str) -> str:
    """Return the `host` of a shard in this process."""
    return f"{shard}/in-process:0"


class LocalCluster:
    """The servers of a single-process cluster. Each member has a subdirectory of `dbpath`."""

    def __init__(
        self, world: World, options: Document, dbpath: str, shards: int | list[str] = 1
    ) -> None:
        self._last_connection_id = 1_000_000
        world = replace(world, log=world.log.bind(service="S"))
        # Only the router accepts connections, and it authorizes every request that it forwards.
        security = {**options.get("security", {}), "authorization": "disabled"}
        member_options = {**options, "security": security}
        self.config = ConfigServer(world, member_options, self._path_of(dbpath, "config"))
        names = (
            [f"shard{number}" for number in range(shards)] if isinstance(shards, int) else shards
        )
        self.shards = {
            name: Member(
                world,
                MEMBER_COMMANDS,
                member_options,
                self._path_of(dbpath, name),
                clock=self.config.clock,
            )
            for name in names
        }
        for member in self.members:
            member.connect = self._connect
        self.router = self.make_router(world, options)
        for member in self.members:  # as with the log, only the router can serve it to clients
            member.slow_log.queries = self.router.slow_log.queries

    def _path_of(self, dbpath: str, name: str) -> str:
        return f"{dbpath}/{name}"

    @property
    def shard(self) -> Member:
        return self.shards[SHARD_NAME]

    @property
    def members(self) -> list[Member]:
        """The config server and the shards."""
        return [self.config, *self.shards.values()]

    def make_router(self, world: World, options: Document) -> Router:
        """Create a router for this cluster."""
        world = replace(world, log=world.log.bind(service="R"))
        config = self._connect(CONFIG_IN_PROCESS)
        # With a shared clock, in-process messages need not gossip the cluster time.
        arguments = (options, config, self._connect, self.config.clock)
        router: Router
        if list(self.shards) != [SHARD_NAME]:
            router, followed = Router(world, ROUTER_COMMANDS, *arguments), [SEARCH_DELAY, DISABLED]
        else:
            router = LocalRouter(world, LOCAL_ROUTER_COMMANDS, *arguments)
            followed = list(PARAMETERS)
            router.attach(self.config, self.shard, SHARD_NAME)
        router.local_members = self.members
        for name in followed:  # clients cannot reach the members to set it there
            router.parameters.followers[name] = [member.parameters for member in self.members]
        return router

    def _connection_id(self) -> int:
        self._last_connection_id += 1
        return self._last_connection_id

    def _handler_of(self, member: Member) -> Callable[[Connection, Message], Awaitable[Any]]:
        return member.handle

    def _connect(self, host: str) -> Shard:
        if host == CONFIG_IN_PROCESS:
            return LocalShard(self._handler_of(self.config), self._connection_id)
        for name, member in self.shards.items():
            if host == host_of(name):
                return LocalShard(self._handler_of(member), self._connection_id, member)
        return connect_over_network(self.config.world, host)

    async def start(self) -> None:
        """Start the members, register the shards, and start the router."""
        await self.config.start()
        self.config.identity.given_config_host = CONFIG_IN_PROCESS
        for name, member in self.shards.items():
            await member.start()
            if member.identity.config_host not in (None, CONFIG_IN_PROCESS):
                raise MongoError(
                    Code.ILLEGAL_OPERATION,
                    f"{name} belongs to a multi-process cluster with the config servers "
                    f"{member.identity.config_host}: start each server at its original address",
                )
            command: Document = {"_configsvrAddShard": 1, "host": host_of(name), "name": name}
            await self.router.routing.config.from_primary("admin", command)
            await self.config.peers.peer(host_of(name)).command(
                "admin",
                {
                    "_shardsvrSetIdentity": 1,
                    "shardName": name,
                    "configsvrConnectionString": CONFIG_IN_PROCESS,
                },
            )
        await self.router.routing.refresh_shards()
        await self.router.start()

    async def stop(self) -> None:
        """Stop the router first, so that no new requests arrive, then the members.

        If a member fails to stop cleanly, the first MongoError is raised after all have stopped.
        """
        await self.router.stop()
        failed: MongoError | None = None
        for member in reversed(self.members):
            try:
                await member.stop()
            except MongoError as error:
                failed = failed or error
        if failed is not None:
            raise failed


class DetachedCluster(LocalCluster):
    """A cluster of `psdb.embedded.detached`, whose shards are registered already."""

    def __init__(self, world: World, options: Document, dbpaths: dict[str, str]) -> None:
        self._dbpaths = dbpaths
        super().__init__(world, options, "", [name for name in dbpaths if name != "config"])
        self._started = asyncio.Event()

    def _path_of(self, dbpath: str, name: str) -> str:  # noqa: ARG002
        return self._dbpaths[name]

    def _handler_of(self, member: Member) -> Callable[[Connection, Message], Awaitable[Any]]:
        """Delay the requests of resumed coordinators, which may precede their receiver's start."""

        async def handle(connection: Connection, message: Message) -> Any:
            await self._started.wait()
            return await member.handle(connection, message)

        return handle

    async def start(self) -> None:
        """Start the servers, and wait until no transaction is visible on only some shards."""
        for member in self.members:
            await member.start()
        self.config.identity.given_config_host = CONFIG_IN_PROCESS
        self._started.set()
        await self.router.start()
        try:
            async with asyncio.timeout(_RECOVERY_SECONDS):
                for member in self.members:
                    for transaction in list(member.engine.state.prepared):
                        await transaction.ended.wait()
        except TimeoutError:
            raise MongoError(
                Code.EXCEEDED_TIME_LIMIT, "a prepared transaction remains undecided"
            ) from None
