"""The way to one shard or to the config server: over sockets, or straight into this process."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, Protocol

from psdb_base.addresses import split_address
from psdb_base.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_router.servers.messages import as_forwarded
from psdb_router.servers.pools import IDLE_SECONDS_MAX
from psdb_router.servers.priorities import RequestPriorities
from psdb_server.auth import client_login
from psdb_server.node import Node
from psdb_wire.channel import LocalChannel, run_command
from psdb_wire.connection import Connection
from psdb_wire.frames import Message
from psdb_wire.handshake import as_server
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import World

PROBE_AFTER_SECONDS: Final = 2.0
"""A request that has waited so long makes the router look whether its server is there."""
PROBE_TIMEOUT_SECONDS: Final = 10.0
"""A single server that has given no sign of life for so long is not there."""
CONFIG_IN_PROCESS: Final = "config/in-process:0"
"""The `host` of a config server in the router's own process."""


class Shard(Protocol):
    """Where commands are sent."""

    def forward(self, connection: Connection, message: Message) -> Awaitable[bytes | None]:
        """Send a client's message on, which wants a reply; return that."""
        ...

    async def command(self, db: str, command: Document) -> Document:
        """Run a command of the router's own; raise the error of a reply that is not ok."""
        ...

    def pools(self) -> list[ConnectionPool]:
        """Return the pools of its connections."""
        ...

    def leads_to(self, host: str) -> bool:
        """Tell whether this is the way to a host of the same name."""
        ...

    def follow(self) -> str | None:
        """Return its `host` as the members of a set tell it now, None while that is not known."""
        ...

    def lacks_primary(self) -> bool:
        """Tell whether it is known that nobody there takes writes now."""
        ...

    async def close(self) -> None:
        """Close all connections."""
        ...


class StandaloneServer:
    """What is true of a server that is a member of no set."""

    def leads_to(self, _host: str) -> bool:
        """Tell that it does: its address, or name in this process, is all there is to it."""
        return True

    def follow(self) -> str | None:
        """Return None: it stays where it is."""
        return None

    def lacks_primary(self) -> bool:
        """Tell that this is not known before it is asked."""
        return False


class RemoteShard(StandaloneServer):
    """A single server in another process.

    While a request waits for its answer the server is asked for a sign of life on a connection of
    its own. One that gives none has gone without closing its sockets (its cable was cut, its
    machine stopped): all requests under way fail then, and the next ones connect anew.

    Args:
        make: Makes a pool of connections to it.

    """

    def __init__(self, make: Callable[[], ConnectionPool]) -> None:
        self._make = make
        self._pool = make()
        self._waiting: dict[int, None] = {}
        self._last_request = 0
        self._watch: asyncio.Task[None] | None = None
        self._priorities = RequestPriorities()

    async def forward(self, _connection: Connection, message: Message) -> bytes | None:
        """Send the client's bytes, with what they rely on behind them."""
        body = message.decoded
        if body is None:
            message.decoded = body = decode(message.body)
        return await self._request(as_forwarded(message), body)

    async def command(self, db: str, command: Document) -> Document:
        """Run a command of the router's own."""
        return await run_command(
            lambda raw: self._request(raw, command),
            (self._last_request + 1) & 0x7FFFFFFF,
            db,
            command,
        )

    async def _request(self, raw: bytes, body: Document) -> bytes:
        self._last_request += 1
        number = self._last_request
        self._waiting[number] = None
        if self._watch is None:
            self._watch = asyncio.get_running_loop().create_task(self._watch_liveness())
        try:
            reply = await self._pool.request(raw, lane=self._priorities.of(body))
            self._priorities.note(body, reply)
            return reply
        finally:
            del self._waiting[number]

    async def _watch_liveness(self) -> None:
        """Fail requests that wait for a server that is gone; ends when none waits."""
        probe = self._make()
        try:
            while self._waiting:
                latest = self._last_request
                await asyncio.sleep(PROBE_AFTER_SECONDS)
                oldest = next(iter(self._waiting), None)
                if oldest is None or oldest > latest:
                    continue
                try:
                    await probe.command(
                        "admin", {"hello": 1}, timeout_seconds=PROBE_TIMEOUT_SECONDS
                    )
                except MongoError:
                    await probe.close()
                    probe = self._make()
                    pool, self._pool = self._pool, self._make()
                    await pool.close()
        finally:
            self._watch = None
            await probe.close()

    def pools(self) -> list[ConnectionPool]:
        """Return the pool of its connections."""
        return [self._pool]

    async def close(self) -> None:
        """Close all connections."""
        if self._watch is not None:
            self._watch.cancel()
        await self._pool.close()


class LocalShard(StandaloneServer):
    """A shard in this process: messages are handed over as they are, already taken apart.

    Attributes:
        node: The shard, which takes messages that are decoded already; None: only the handler does.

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
        """Have the shard answer on behalf of the client's own connection."""
        return self._handler(connection, message)

    async def command(self, db: str, command: Document) -> Document:
        """Run a command of the router's own."""
        return await self._channel.command(db, command)

    def pools(self) -> list[ConnectionPool]:
        """Return none: there are no sockets."""
        return []

    async def close(self) -> None:
        """Hand over nothing more."""
        await self._channel.close()


def connect_over_network(world: World, host: str) -> Shard:
    """Make the way to `host:port`, or to a replica set `set/host:port[,host:port…]`."""
    greeting = as_server(world)
    if host.startswith(client_login.PREFIX) and "@" in host:
        host, greeting = client_login.parse(host, world.secrets)
    set_name, _, addresses = host.rpartition("/")
    if set_name:
        from psdb_router.servers.replica_set import ReplicaSetShard

        return ReplicaSetShard(world, set_name, addresses.split(","), greeting=greeting)
    return RemoteShard(
        lambda: ConnectionPool(
            world.network,
            *split_address(addresses),
            greeting,
            size_max=world.connections_max,
            idle_seconds_max=IDLE_SECONDS_MAX,
        )
    )
