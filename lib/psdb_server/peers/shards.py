"""The `Shard` channel interface, and its implementations for standalone and in-process servers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, Protocol

from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_server.auth import client_login
from psdb_server.node import Node
from psdb_server.peers import topology
from psdb_server.peers.gossip import Gossip
from psdb_server.peers.messages import as_forwarded
from psdb_server.peers.pools import IDLE_SECONDS_MAX, SILENCE_SECONDS_MAX
from psdb_server.peers.priorities import RequestPriorities
from psdb_server.peers.replica_set import ReplicaSetShard
from psdb_wire.channel import LocalChannel, run_command
from psdb_wire.connection import Connection
from psdb_wire.frames import Message
from psdb_wire.handshake import Handshake, member_handshake
from psdb_wire.identity import Expected
from psdb_wire.pool import ConnectionPool
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

PROBE_AFTER_SECONDS: Final = 2.0
"""A request that has waited this long triggers a liveness probe."""
CONFIG_IN_PROCESS: Final = "config/in-process:0"
"""The `host` of a config server in the router's own process."""

type RunCommand = Callable[[str, Document], Awaitable[Document]]
"""Runs a command on a database of some server, like `Shard.command`."""


class Shard(Protocol):
    """A channel to one shard or to the config server."""

    def forward(self, connection: Connection, message: Message) -> Awaitable[bytes | None]:
        """Forward a client's message, which must expect a reply, and return the raw reply."""
        ...

    async def command(self, db: str, command: Document) -> Document:
        """Run a command on the router's own behalf; raise the error of a failed reply."""
        ...

    def gossip(self, clock: HybridClock) -> None:
        """Send a clock's time with every request, and advance it to that of every reply."""
        ...

    def introduce(self, cluster_id: ObjectId | None, shard: str) -> None:
        """Name the sender's cluster, and the shard that later requests are meant for, or ""."""
        ...

    def statistics(self) -> Document:
        """Return the members of a replica set as `connPoolStats` lists them, by the set's name."""
        ...

    def pools(self) -> list[ConnectionPool]: ...

    def failures(self) -> dict[str, MongoError]:
        """Return why servers are unreachable, by address."""
        ...

    def reaches_host(self, host: str) -> bool:
        """Return whether this channel serves a connection string with the same set name."""
        ...

    def follow(self) -> str | None:
        """Return the current connection string of a replica set, or None if it is unknown."""
        ...

    def lacks_primary(self) -> bool:
        """Return whether the server is known to have no primary at present."""
        ...

    async def close(self) -> None: ...


class StandaloneServer:
    """The topology methods of `Shard` for a server that is not a replica set."""

    def reaches_host(self, _host: str) -> bool:
        """Return True, because the server is identified by its address alone."""
        return True

    def follow(self) -> str | None:
        """Return None, because the address never changes."""
        return None

    def lacks_primary(self) -> bool:
        """Return False, because the server is not monitored."""
        return False

    def gossip(self, clock: HybridClock) -> None:
        """Do nothing, which suits a server in this process and another engine."""

    def introduce(self, cluster_id: ObjectId | None, shard: str) -> None:
        """Do nothing, which suits another engine."""

    def statistics(self) -> Document:
        return {}

    def failures(self) -> dict[str, MongoError]:
        return {}


class RemoteShard(StandaloneServer):
    """A standalone server in another process.

    While a request is waiting, the server is probed with `hello` on a separate connection. If the
    probe fails, the server has vanished without closing its sockets (after a partition or a power
    loss): all requests in flight fail, and later ones reconnect.

    Args:
        greeting: The handshake of new connections; by default that of a cluster member.
    """

    def __init__(
        self, world: World, address: str, *, greeting: Handshake | None, gossip: Gossip
    ) -> None:
        self._gossip = gossip
        self._expected = Expected()
        self._make = partial(
            ConnectionPool,
            world.network,
            *split_address(address),
            greeting or member_handshake(world, self._expected),
            size_max=world.connections_max,
            idle_seconds_max=IDLE_SECONDS_MAX,
            connect_seconds=SILENCE_SECONDS_MAX,
        )
        self._pool = self._make()
        self._tasks = BackgroundTasks(world)
        self._waiting: dict[int, None] = {}
        self._last_request = 0
        self._watch: asyncio.Task[None] | None = None
        self._priorities = RequestPriorities()
        self._described = topology.Server(address)
        self._asking: asyncio.Task[None] | None = None
        self._asked = self._pool, 0

    async def forward(self, _connection: Connection, message: Message) -> bytes | None:
        body = message.decoded
        if body is None:
            message.decoded = body = decode(message.body)
        return await self._request(as_forwarded(message), body)

    async def command(self, db: str, command: Document) -> Document:
        return await run_command(
            lambda raw: self._request(raw, command),
            (self._last_request + 1) & 0x7FFFFFFF,
            db,
            command,
        )

    def gossip(self, clock: HybridClock) -> None:
        self._gossip.use(clock)

    def introduce(self, cluster_id: ObjectId | None, shard: str) -> None:
        self._expected.cluster, self._expected.shard = cluster_id, shard
        self._pool.clear()

    def follow(self) -> str | None:
        """Return the connection string of the replica set that the server has become, if any.

        That takes a restart, so a standalone is asked again only after a change of connections.
        """
        server, pool = self._described, self._pool
        is_settled = server.kind == topology.STANDALONE and self._asked == (pool, pool.opened)
        if not (is_settled and pool.size) and (self._asking is None or self._asking.done()):
            self._asking = self._tasks.keep(self._describe())
        return server.connection_string if server.primary else None

    async def _describe(self) -> None:
        pool = self._pool
        reply = await pool.command("admin", {"hello": 1}, timeout_seconds=SILENCE_SECONDS_MAX)
        self._expected.check_hello(reply)
        self._described = topology.described(pool.address, reply, now=0, round_trip=0)
        self._asked = pool, pool.opened

    async def _request(self, raw: bytes, body: Document) -> bytes:
        raw = self._gossip.stamp(raw, body)
        self._last_request += 1
        number = self._last_request
        self._waiting[number] = None
        if self._watch is None:
            self._watch = self._tasks.keep(self._watch_liveness())
        try:
            reply = await self._pool.request(raw, priority=self._priorities.of(body))
            self._priorities.note(body, reply)
            self._gossip.observe(reply)
            return reply
        finally:
            del self._waiting[number]

    async def _watch_liveness(self) -> None:
        """Probe the server while requests are waiting, and fail them if it is down."""
        probe = self._make()
        try:
            while self._waiting:
                latest = self._last_request
                await asyncio.sleep(PROBE_AFTER_SECONDS)
                oldest = next(iter(self._waiting), None)
                if oldest is None or oldest > latest:
                    continue
                try:
                    await probe.command("admin", {"hello": 1}, timeout_seconds=SILENCE_SECONDS_MAX)
                except MongoError:
                    await probe.close()
                    probe = self._make()
                    pool, self._pool = self._pool, self._make()
                    await pool.close()
        finally:
            self._watch = None
            await probe.close()

    def pools(self) -> list[ConnectionPool]:
        return [self._pool]

    def failures(self) -> dict[str, MongoError]:
        return {} if self._pool.failure is None else {self._pool.address: self._pool.failure}

    async def close(self) -> None:
        self._tasks.cancel()
        await self._pool.close()


class LocalShard(StandaloneServer):
    """A shard in this process, which receives messages already parsed.

    Attributes:
        node: The shard's node, for its fast paths; None if only the handler is available.
    """

    def __init__(
        self,
        handler: Callable[[Connection, Message], Awaitable[Any]],
        next_connection_id: Callable[[], int],
        node: Node | None = None,
    ) -> None:
        self.node = node
        self._handler = handler
        self._channel = LocalChannel(handler, next_connection_id)

    def forward(self, connection: Connection, message: Message) -> Awaitable[bytes | None]:
        """Call the shard's handler with the client's own connection."""
        return self._handler(connection, message)

    async def command(self, db: str, command: Document) -> Document:
        return await self._channel.command(db, command)

    def introduce(self, cluster_id: ObjectId | None, shard: str) -> None:  # noqa: ARG002
        self._channel.cluster_id = cluster_id

    def pools(self) -> list[ConnectionPool]:
        return []

    async def close(self) -> None:
        await self._channel.close()


def connect_over_network(world: World, host: str) -> Shard:
    """Open a channel to `host:port`, or to a replica set `name/host:port[,host:port...]`."""
    greeting, gossip = None, Gossip()
    if host.startswith(client_login.PREFIX) and "@" in host:
        host, greeting = client_login.parse(host, world.secrets)
        gossip = Gossip(is_foreign=True)
    set_name, _, addresses = host.rpartition("/")
    if set_name:
        return ReplicaSetShard(
            world, set_name, addresses.split(","), greeting=greeting, gossip=gossip
        )
    return RemoteShard(world, addresses, greeting=greeting, gossip=gossip)
