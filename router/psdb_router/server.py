"""The router: PSDB's mongos.

A command on one database goes to the shard that holds it: the client's bytes pass through and
the shard's reply comes back untouched, so that routing costs one decode of the command's body.
Commands about the router itself run here, those about the whole cluster ask every shard.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base import limits
from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_base.shard_versions import Routed
from psdb_base.values import Document
from psdb_router.accounts import RoutedAccounts
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable, Target
from psdb_router.commands.relay import may_relay, relay
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.pins import Pins
from psdb_router.query_sampler import QuerySampler
from psdb_router.reads.cursor_owners import CursorOwners
from psdb_router.servers.shards import LocalShard, Shard
from psdb_router.transactions import fast_path
from psdb_router.transactions.middleware import as_part, is_statement
from psdb_router.transactions.sessions import RoutedTransactions
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.middleware import Middleware, MiddlewareStack, Run
from psdb_server.dispatch.replies import read_cluster_time, read_cursor
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_server.node import Node
from psdb_wire.connection import Connection, Stream
from psdb_wire.frames import BODY_AT, Message
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import World

PING_SECONDS: Final = 10.0
NAME_SECONDS: Final = 0.05
REFRESH_SECONDS: Final = 300.0
RELEASE_SECONDS: Final = 1.0
SESSIONS_AT_ONCE: Final = 10_000


def runs_here(command: Command) -> bool:
    """Tell whether a command is the router's own."""
    return not command.forwarded


def in_time(run: Run) -> Run:
    """Return what runs a command so that no server it asks keeps it beyond its time."""

    async def limited(request: Request) -> Any:
        return await request.op.wait(run(request))

    return lambda request: run(request) if request.op.deadline is None else limited(request)


class Router(Node):
    """A router in front of shards.

    Args:
        world: Clock, random, disk, network, log.
        options: The parsed command line.
        config: The way to the config server.
        connect: Makes a channel of a shard's `host`.

    """

    role = "mongos"

    def __init__(
        self, world: World, options: Document, config: Shard, connect: Callable[[str], Shard]
    ) -> None:
        super().__init__(world, ROUTER_COMMANDS, options)
        self.routing = RoutingTable(config, connect, self._foreign_database)
        self.sent_once: dict[bytes, int] = {}
        """The number of each session's last write to an engine without retryable writes."""
        self.sampler = QuerySampler(self)
        self.owners = CursorOwners(world.clock)
        self.accounts: RoutedAccounts = RoutedAccounts(self)
        self.operations.wait_elsewhere = True
        self._latest_time = 0
        self._refreshed = world.clock.monotonic()
        self.transactions = RoutedTransactions(self)
        self.releases: list[asyncio.Task[None]] = []
        """Under way for connections that are gone; see `Pins`."""
        self.compose(
            MiddlewareStack(layers=(Middleware("time limit", in_time, runs_here),)),
            MiddlewareStack(layers=(Middleware("transaction", as_part, is_statement),)),
        )

    def answer(
        self, connection: Connection, message: Message, body: Document
    ) -> Coroutine[Any, Any, bytes | Stream | None]:
        """Answer a command; pin the cursor that it opens to a load-balanced connection."""
        if connection.is_balanced:
            return self._answer_and_pin(connection, message, body)
        return super().answer(connection, message, body)

    async def _answer_and_pin(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        answer = await super().answer(connection, message, body)
        if type(answer) is bytes:
            Pins.of(self, connection).note(answer)
        return answer

    def lane(self, known: RequestTemplate, routed: Routed | None) -> FastPath | None:
        """Return the lane to the shard that a precedent's requests are for."""
        if known.name == "ping":
            return super().lane(known, routed)
        if known.name == "commitTransaction":
            return partial(fast_path.commit, self)
        target = self.routing.known(known.db, known.target)
        if type(target) is not Target:
            return None
        if type(target.channel) is not LocalShard:
            return partial(relay, self) if may_relay(known) else None
        shard = target.channel.node
        lane = None if shard is None else shard.lane(known, target.routed)
        if lane is None or known.generic.autocommit is None:
            return lane
        return partial(fast_path.write, self, target, lane)

    @property
    def watches_requests(self) -> bool:
        """Whether queries are sampled."""
        return bool(self.sampler.analyzers)

    async def end_session(self, lsid: SessionId) -> None:
        """Forget a session, its transaction included."""
        self.transactions.forget(lsid)
        await super().end_session(lsid)

    async def reap(self) -> None:
        """End what is idle; keep the sessions alive on the shards that have cursors here."""
        await super().reap()
        if self.world.clock.monotonic() - self._refreshed >= REFRESH_SECONDS:
            self._refreshed = self.world.clock.monotonic()
            await self.refresh_sessions()

    async def refresh_sessions(self) -> None:
        """Tell all shards which sessions with cursors are in use: they hear of no idle one."""
        with_cursors = self.owners.sessions() | {one.lsid for one in self.cursors.open.values()}
        lsids = [lsid.document for lsid in self.sessions.last_use if lsid in with_cursors]
        for _, shard in await self.routing.shards() if lsids else ():
            for at in range(0, len(lsids), SESSIONS_AT_ONCE):
                part = lsids[at : at + SESSIONS_AT_ONCE]
                await shard.command("admin", {"refreshSessions": part})

    async def start(self) -> None:
        """Begin background work: cursors' expiry, the ping in `config.mongos`."""
        await super().start()
        self.spawn(self._report())

    async def stop(self) -> None:
        """Stop serving, then give up the ways to the shards."""
        await super().stop()
        with suppress(TimeoutError):
            async with asyncio.timeout(RELEASE_SECONDS):
                await asyncio.gather(*self.releases)
        await self.routing.close()

    async def _report(self) -> None:
        """Say in `config.mongos` that this router lives, every ten seconds."""
        log = self.log.bind(component="SHARDING")
        # A free port is known once it listens, a moment later.
        while self.host.endswith(":0"):  # noqa: ASYNC110
            await asyncio.sleep(NAME_SECONDS)
        while True:
            self.owners.expire(self.sessions.last_use)
            try:
                await self.report()
            except MongoError as error:
                log.warning(22873, "Cannot report to the config server", error=str(error))
            await asyncio.sleep(PING_SECONDS)

    async def report(self) -> None:
        """Ping the config servers; they answer with the collections whose queries are sampled."""
        await self.sampler.save()
        reply = await self.routing.config.command(
            "admin",
            {
                "_configsvrReportRouter": 1,
                "id": self.host,
                "created": DatetimeMS(self.started_ms),
                "mongoVersion": limits.MONGODB_VERSION,
                "ping": DatetimeMS(self.world.clock.now_ms()),
                "up": Int64(self.world.clock.monotonic() - self.started),
            },
        )
        self.sampler.analyzers = {row["_id"]: row for row in reply.get("analyzers", ())}

    def _foreign_database(self, row: Document, engine: Document, way: Shard) -> Shard:
        from psdb_router.foreign.database import ForeignDatabase

        return ForeignDatabase(self, row, engine, way)

    async def parameter(self, name: str) -> Any:
        """Return what `getParameter` tells; the config servers know the version of the data."""
        if name == "featureCompatibilityVersion" and not self.routing.config.is_away():
            return (await self.routing.config.command("admin", {"getParameter": 1, name: 1}))[name]
        return await super().parameter(name)

    def check_database(self, name: str) -> None:
        """Refuse `local` as well: every member has its own."""
        if name == "local":
            raise MongoError(Code.ILLEGAL_OPERATION, "Can't use 'local' database through mongos")
        super().check_database(name)

    def describe_role(self, primary: str) -> Document:
        """Fields of `hello` that make drivers take this for a mongos."""
        return {primary: True, "msg": "isdbgrid"}

    def open_cursors(self) -> Document:
        """Count the cursors merged here and those on one shard, which that shard keeps."""
        merged, single = len(self.cursors.open), len(self.owners)
        return {
            "multiTarget": Int64(merged),
            "singleTarget": Int64(single),
            "total": Int64(merged + single),
        }

    def cursors_opened(self) -> int:
        """Return how many cursors were ever opened, here or on one shard."""
        return self.cursors.total_opened + self.owners.total

    def keep_up(self, reply: bytes) -> None:
        """Take over a shard's time: the client knows it, and no answer here may tell of less."""
        time = read_cluster_time(reply)
        if time > self._latest_time:
            self._latest_time = time
            self.clock.observe_number(time)

    async def forward(
        self,
        request: Request,
        channel: Shard,
        routed: Routed | None = None,
        *,
        opens_cursor: bool = False,
    ) -> bytes | None:
        """Send the client's bytes to a shard and return its reply's bytes."""
        message = request.message
        message.routed = routed
        transaction = request.op.transaction
        if transaction is None:
            reply = await channel.forward(request.connection, message)
        else:
            reply = await transaction.forward(request.connection, channel, message)
        if reply is not None and opens_cursor:
            cursor = read_cursor(reply[BODY_AT:])
            if cursor is not None and cursor[0]:
                self.owners.remember(cursor[0], channel, request.generic.lsid)
        return reply

    async def forward_to(
        self, request: Request, shard: str, found: ChunkMap, *, opens_cursor: bool = False
    ) -> bytes | None:
        """Send the client's bytes to one shard of a collection, by name."""
        channel = await self.routing.shard(shard)
        return await self.forward(request, channel, found.routed(shard), opens_cursor=opens_cursor)

    async def rename_everywhere(self, ns: str, fields: Document) -> None:
        """Have the config servers rename a collection, by the fields of `renameCollection`."""
        try:
            await self.routing.config.command(
                "admin",
                {
                    "_configsvrRenameCollection": ns,
                    **fields,
                    "id": Binary(self.world.random.uuid(), 4),
                },
            )
        finally:
            self.routing.forget_dropped(ns)
            self.routing.forget_dropped(fields["to"])

    def session_of(self, cursor_id: int) -> SessionId | None:
        """Return the session that a cursor is of, here or on a shard."""
        return self.owners.session_of(cursor_id) or super().session_of(cursor_id)

    async def close_cursor(self, cursor_id: int, body: Document) -> None:
        """Close a cursor on the shard that has it."""
        await self.cursors.kill(cursor_id)
        owner = self.owners.owner(cursor_id)
        if owner is not None:
            self.owners.forget(cursor_id)
            await owner.command(
                body["$db"], {"killCursors": body["collection"], "cursors": [Int64(cursor_id)]}
            )

    def _pools(self) -> list[ConnectionPool]:
        return [pool for shard in self.routing.known_shards() for pool in shard.pools()]

    def pool_rows(self) -> dict[str, Document]:
        """Return the counts of `connPoolStats` by address of shard and config server."""
        rows: dict[str, Document] = {}
        for pool in self._pools():
            row = rows.setdefault(pool.address, {})
            for name, count in pool.counts().items():
                row[name] = row.get(name, 0) + count
        return rows

    def drop_pooled(self, hosts: list[str]) -> None:
        """Close the connections to these addresses."""
        for pool in self._pools():
            if pool.address in hosts:
                pool.clear()

    async def on_all_shards(self, db: str, command: Document) -> list[tuple[str, Document]]:
        """Run a command on every shard, in order of name; the first error is raised."""
        shards = await self.routing.shards()
        if not shards:
            raise MongoError(Code.SHARD_NOT_FOUND, "No shards found")
        replies = await asyncio.gather(*(channel.command(db, command) for _name, channel in shards))
        return [(name, reply) for (name, _), reply in zip(shards, replies, strict=True)]
