"""The channel to a replica set: selects a member for each command and retries where that is safe.

Each member has a connection pool and a monitor, which long-polls `hello`. When a request fails, the
member is marked unknown and its monitor is woken. A failed check also drops the pool.

A member whose check merely times out is *silent*: it may be dead, or only slow. It gets no new
requests. A running request is given up as soon as another member can take it, and otherwise after
`SILENCE_SECONDS_MAX`.

An address at which a wrong server answers counts as down. While the set has no primary, the seeds
are monitored again, so the channel never runs out of addresses.

Errors are those of mongos: FailedToSatisfyReadPreference (133) if no member qualifies within the
selection timeout, or the member's own error and labels if the command cannot be retried. A large
request for a dead set gets the first error early, as soon as other requests wait for its memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from bson.int64 import Int64
from bson.objectid import ObjectId
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_server.declarations.table import declaration_of
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.dispatch.replies import cursor_id_of
from psdb_server.peers import topology
from psdb_server.peers.gossip import Gossip
from psdb_server.peers.messages import NOT_OK, as_forwarded
from psdb_server.peers.pools import IDLE_SECONDS_MAX, SILENCE_SECONDS_MAX
from psdb_server.peers.priorities import RequestPriorities
from psdb_server.peers.selection import Preference, allowed, is_idempotent, may_retry, preference_of
from psdb_server.peers.topology import ReplicaSet, Server
from psdb_wire.budget import Ticket
from psdb_wire.channel import check_reply
from psdb_wire.connection import Connection
from psdb_wire.connectors import addresses
from psdb_wire.frames import BODY_AT, Message, build_op_msg
from psdb_wire.handshake import Exchange, Handshake, member_handshake
from psdb_wire.identity import Expected, Identity, WrongServerError
from psdb_wire.pool import ConnectionPool
from psdb_world.background import BackgroundTasks
from psdb_world.futures import first_done, shield
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

SELECTION_SECONDS: Final = SILENCE_SECONDS_MAX
AWAIT_SECONDS: Final = 2.0
"""The `maxAwaitTimeMS` of a monitor's `hello`, in seconds."""
HELLO_SECONDS_MAX: Final = 2.0
"""A member is silent if `hello` takes this much longer than its allowed wait."""
CONNECT_SECONDS: Final = 3.0
PAUSE_SECONDS: Final = 0.1
"""The pause between checks of a member that is down."""
WRONG_SERVER_PAUSE_SECONDS: Final = 1.0
ATTEMPTS_MAX: Final = 4
CURSORS_MAX: Final = 100_000
_UNREACHABLE: Final = frozenset(
    {int(Code.HOST_UNREACHABLE), int(Code.NETWORK_TIMEOUT), int(Code.HOST_NOT_FOUND)}
)
_REFUSED: Final = frozenset(
    {
        int(Code.NOT_WRITABLE_PRIMARY),
        int(Code.NOT_PRIMARY_NO_SECONDARY_OK),
        int(Code.NOT_PRIMARY_OR_SECONDARY),
    }
)
"""Errors that mean the member did not run the command, so an internal command can be retried."""


class _Member:
    """The connection pools and the monitor task of one member.

    Attributes:
        silent_since: The monotonic time at which it became silent, or None if it is not.
        process: The `processId` of its latest reply.
        failure: The error of its latest check, if that failed.
    """

    silent_since: float | None = None
    process: ObjectId | None = None
    failure: MongoError | None = None

    def __init__(self, world: World, address: str, greeting: Handshake) -> None:
        self._make: Callable[..., ConnectionPool] = lambda **options: ConnectionPool(
            world.network,
            *split_address(address),
            greeting,
            connect_seconds=CONNECT_SECONDS,
            idle_seconds_max=IDLE_SECONDS_MAX,
            **{"size_max": world.connections_max, **options},
        )
        self.address = address
        self.pool = self._make()
        self.monitor = self._make(size_max=1)
        self.wake = asyncio.Event()
        self.round_trip = 0.0
        self.task: asyncio.Task[None] | None = None

    async def drop(self) -> None:
        """Replace the pool; commands in flight fail with HostUnreachable (6)."""
        pool, self.pool = self.pool, self._make()
        await pool.close()

    async def close(self) -> None:
        if self.task is not None:
            self.task.cancel()
        await self.pool.close()
        await self.monitor.close()


class ReplicaSetShard:
    """A `Shard` that is a replica set.

    Args:
        name: The name of the replica set.
        seeds: The addresses of some of its members.
        selection_seconds: The server selection timeout.
        greeting: The handshake of new connections; by default that of a cluster member.
    """

    def __init__(
        self,
        world: World,
        name: str,
        seeds: list[str],
        *,
        selection_seconds: float = SELECTION_SECONDS,
        greeting: Handshake | None = None,
        gossip: Gossip | None = None,
    ) -> None:
        self._gossip = gossip or Gossip()
        self._expected = Expected(set_name=name)
        self._greeting = greeting or self._greet
        self.view = ReplicaSet.seeded(name, seeds)
        self._world = world
        self._tasks = BackgroundTasks(world)
        self._selection_seconds = selection_seconds
        self._members: dict[str, _Member] = {}
        self._cursors: dict[int, str] = {}
        self._priorities = RequestPriorities()
        self._changed: asyncio.Future[None] | None = None
        self._closed = False
        self._last_request_id = 0
        self._seen = set(self.view.addresses)
        self._seeds = self._last_hosts = tuple(self.view.addresses)
        self._set_id = ""
        self._outage_start = 0.0

    # -- the `Shard` protocol -----------------------------------------------------------------

    def forward(self, connection: Connection, message: Message) -> Awaitable[bytes | None]:
        body = message.decoded
        if body is None:
            message.decoded = body = bson_codec.decode(message.body)
        return self._request(as_forwarded(message), body, connection.ticket)

    async def command(self, db: str, command: Document) -> Document:
        self._last_request_id = (self._last_request_id + 1) & 0x7FFFFFFF
        raw = bson_codec.encode({**command, "$db": db})
        message = build_op_msg(self._last_request_id, 0, raw)
        reply = await self._request(message, command, internal=True)
        return check_reply(bson_codec.decode(reply[BODY_AT:]))

    def gossip(self, clock: HybridClock) -> None:
        self._gossip.use(clock)

    def introduce(self, cluster_id: ObjectId | None, shard: str) -> None:
        self._expected.cluster, self._expected.shard = cluster_id, shard
        for pool in self.pools():
            pool.clear()

    def statistics(self) -> Document:
        hosts = [
            {
                "addr": server.address,
                "ok": server.kind != topology.UNKNOWN,
                "ismaster": server.kind == topology.PRIMARY,
                "hidden": False,  # the primary does not list hidden members
                "secondary": server.kind == topology.SECONDARY,
                "pingTimeMillis": round(server.round_trip * 1000, 3),
            }
            for server in self.view.servers
        ]
        return {self.view.name: {"hosts": hosts}}

    def pools(self) -> list[ConnectionPool]:
        return [member.pool for _address, member in sorted(self._members.items())]

    def failures(self) -> dict[str, MongoError]:
        return {address: one.failure for address, one in self._members.items() if one.failure}

    def reaches_host(self, host: str) -> bool:
        """Return whether a connection string names a current or former member of this set.

        While no primary is known, the other members that it names are monitored as well.
        """
        known = addresses(host)
        if not self._seen.intersection(known):
            return False
        self._seeds = tuple(known)
        if self.view.primary is None and not self._seen.issuperset(known):
            self._seen.update(known)
            self.view = self.view.with_hosts(tuple(known))
            if self._members:
                self._sync_monitors()
        return True

    def follow(self) -> str | None:
        """Start monitoring; return the connection string according to the primary, if known."""
        if not self._members:
            self._sync_monitors()
        primary = self.view.primary
        return None if primary is None else primary.connection_string

    def lacks_primary(self) -> bool:
        """Return whether the set is being monitored and has no known primary."""
        return bool(self._members) and self.view.primary is None

    def outage_seconds(self) -> float:
        """Return for how long `lacks_primary` has held."""
        return self._world.clock.monotonic() - self._outage_start if self.lacks_primary() else 0.0

    def is_slow(self) -> bool:
        """Return whether a member is silent, and still within the time in which it may answer."""
        return any(map(self._may_answer, self._members.values()))

    def _may_answer(self, member: _Member) -> bool:
        since = member.silent_since
        return since is not None and self._world.clock.monotonic() < since + SILENCE_SECONDS_MAX

    async def close(self) -> None:
        """Stop the monitors and close all connections."""
        self._closed = True
        for address in sorted(self._members):
            await self._members[address].close()
        self._members = {}
        self._notify()

    # -- requests -----------------------------------------------------------------------------

    async def _request(
        self, raw: bytes, body: Document, ticket: Ticket | None = None, *, internal: bool = False
    ) -> bytes:
        """Send a message to a suitable member, retrying after a failover where allowed."""
        raw, preference = self._gossip.stamp(raw, body), preference_of(body)
        attempts, cursor_id = ATTEMPTS_MAX, _cursor_of(body)
        while True:
            attempts -= 1
            address = None if cursor_id is None else self._cursor_owner(cursor_id)
            while address is None and (address := self._select(preference)) is None:
                await self._wait_for_member(preference, body, ticket)
            member = self._member(address)
            try:
                reply = await member.pool.request(
                    raw, priority=self._priorities.of(body), command=body
                )
            except MongoError as error:
                self._mark_unknown(address, str(error))
                if error.code == Code.NETWORK_TIMEOUT or isinstance(error, WrongServerError):
                    attempts += self._may_answer(member)  # the request has not been sent
                    if attempts:
                        continue
                if attempts and error.code in _UNREACHABLE and _is_repeatable(body, internal):
                    continue
                raise
            self._gossip.observe(reply)
            code = _failure(reply)
            if code:
                self._on_state_error(address, code)
                if code in _REFUSED:  # the pool may lead to another member than the monitor does
                    member.pool.clear()
                was_refused = internal and code in _REFUSED and not _is_bound(body)
                if attempts and (was_refused or _is_repeatable(body, internal)):
                    continue
            else:
                self._note_cursor(address, cursor_id, body, reply)
                self._priorities.note(body, reply)
            return reply

    def _select(self, preference: Preference) -> str | None:
        """Return the address of a suitable member, or None if there is none at present."""
        found = allowed(self.view, preference, AWAIT_SECONDS)
        if len(found) <= 1:
            return found[0].address if found else None
        return found[self._world.random.below(len(found))].address

    async def _wait_for_member(
        self, preference: Preference, body: Document, ticket: Ticket | None
    ) -> None:
        """Wait for a suitable member, or raise FailedToSatisfyReadPreference (133)."""
        # In a getMore, `maxTimeMS` limits only the wait for new data.
        limit: Any = None if "getMore" in body else body.get("maxTimeMS")
        is_limited = type(limit) in (int, Int64) and limit > 0
        try:
            async with asyncio.timeout(limit / 1000 if is_limited else None):
                await self._wait_for(preference, self._selection_seconds, ticket)
        except TimeoutError:
            raise MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit") from None

    async def _wait_for(
        self, preference: Preference, seconds: float, ticket: Ticket | None
    ) -> None:
        self._sync_monitors()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    if self._closed:
                        raise MongoError(Code.SHUTDOWN_IN_PROGRESS, "the router is shutting down")
                    if allowed(self.view, preference, AWAIT_SECONDS):
                        return
                    if ticket is not None and ticket.delays_others and self._is_dead():
                        break
                    if self._changed is None:
                        self._changed = asyncio.get_running_loop().create_future()
                    with suppress(TimeoutError):
                        async with asyncio.timeout(None if ticket is None else PAUSE_SECONDS):
                            await shield(self._changed)
        message = (
            f"Could not find host matching read preference {preference.describe()} for set "
            f"{self.view.name}"
        )
        for address, failure in self.failures().items():
            if failure.code == Code.INCOMPATIBLE_SERVER_VERSION:
                message += f" :: caused by :: {address}: {failure.message}"
                break
        raise MongoError(Code.FAILED_TO_SATISFY_READ_PREFERENCE, message)

    def _is_dead(self) -> bool:
        """Return whether no election can be expected to end the wait for a primary."""
        if self.view.primary is not None or self.is_slow():
            return False
        outage = self.outage_seconds()
        return outage >= self._selection_seconds or 2 * len(self.failures()) > len(self._members)

    # -- cursor affinity ----------------------------------------------------------------------

    def _cursor_owner(self, cursor_id: int) -> str | None:
        owner = self._cursors.get(cursor_id)
        return owner if owner is not None and self.view.server(owner) is not None else None

    def _note_cursor(
        self, address: str, cursor_id: int | None, body: Document, reply: bytes
    ) -> None:
        """Record which member holds a cursor, for as long as the cursor is open."""
        cursor = cursor_id_of(reply)
        if cursor:
            if len(self._cursors) >= CURSORS_MAX:
                del self._cursors[next(iter(self._cursors))]
            self._cursors[cursor] = address
        elif cursor_id is not None and (cursor is not None or "killCursors" in body):
            self._cursors.pop(cursor_id, None)  # other errors, such as CursorInUse, leave it open

    # -- topology changes ---------------------------------------------------------------------

    def _mark_unknown(self, address: str, reason: str) -> None:
        """Mark a member as unknown and have its monitor check it immediately."""
        server = self.view.server(address)
        if server is not None and server.kind != topology.UNKNOWN:
            self._update(topology.unknown(address, reason))
        self._wake(address)

    def _on_state_error(self, address: str, code: int) -> None:
        """Handle an error by which a member reports that its state has changed."""
        if code in RETRYABLE_CODES and code not in _UNREACHABLE:
            self._mark_unknown(address, f"error code {code}")

    def _update(self, server: Server) -> None:
        """Apply a new description of one member to the topology."""
        before = self.view
        self.view = before.updated(server)
        if before.primary is not None:
            self._outage_start = self._world.clock.monotonic()
        if self.view.primary is None:
            self.view = self.view.with_hosts(self._seeds)
        if self.view == before:
            return
        self._seen.update(self.view.addresses)
        for previous in before.servers:
            now = self.view.server(previous.address)
            if previous.kind == topology.PRIMARY and (now is None or now.kind != topology.PRIMARY):
                self._wake(previous.address)  # a deposed primary may be hung, so check it now
        self._sync_monitors()
        for member in self._members.values():
            if member.silent_since is not None:
                member.pool.abort_requests(self._has_other_member)
        self._notify()

    def _has_other_member(self, body: Document) -> bool:
        """Return whether a request that waits for a silent member could run elsewhere."""
        return not _is_bound(body) and bool(allowed(self.view, preference_of(body), AWAIT_SECONDS))

    def _notify(self) -> None:
        changed, self._changed = self._changed, None
        if changed is not None and not changed.done():
            changed.set_result(None)

    def _wake(self, address: str) -> None:
        member = self._members.get(address)
        if member is not None:
            member.wake.set()

    # -- monitors -----------------------------------------------------------------------------

    def _member(self, address: str) -> _Member:
        member = self._members.get(address)
        if member is None:
            if self._closed:
                raise MongoError(Code.SHUTDOWN_IN_PROGRESS, "the router is shutting down")
            self._members[address] = member = _Member(self._world, address, self._greeting)
            member.task = self._tasks.supervise("ReplicaSetMonitor", partial(self._monitor, member))
        return member

    def _sync_monitors(self) -> None:
        """Start a monitor for each new member, and stop those of removed members."""
        if self._closed:
            return
        if not self._members:
            self._outage_start = self._world.clock.monotonic()
        for address in self.view.addresses:
            self._member(address)
        for address in [
            candidate for candidate in self._members if self.view.server(candidate) is None
        ]:
            self._tasks.keep(self._members.pop(address).close())

    async def _monitor(self, member: _Member) -> None:
        """Monitor a member until the channel is closed."""
        known: Document | None = None
        while not self._closed:
            try:
                known = await self._check_member(member, known)
                member.failure = None
            except MongoError as error:
                known, member.failure = None, error.copy()
                await member.monitor.close()
                member.monitor = member._make(size_max=1)
                if error.code != Code.NETWORK_TIMEOUT:
                    member.silent_since = None
                elif member.silent_since is None:
                    member.silent_since = self._world.clock.monotonic()
                if not self._may_answer(member):
                    await member.drop()
                self._update(topology.unknown(member.address, str(error)))
                member.pool.abort_requests(self._has_other_member)
                is_wrong = isinstance(error, WrongServerError)
                await asyncio.sleep(WRONG_SERVER_PAUSE_SECONDS if is_wrong else PAUSE_SECONDS)

    async def _check_member(self, member: _Member, known: Document | None) -> Document | None:
        """Send one `hello`; return the topology version to wait on in the next, if any."""
        clock = self._world.clock
        hello: Document = {"hello": 1}
        seconds = HELLO_SECONDS_MAX
        if known is not None:
            hello |= {"topologyVersion": known, "maxAwaitTimeMS": int(AWAIT_SECONDS * 1000)}
            seconds += AWAIT_SECONDS
        start = clock.monotonic()
        request = member.monitor.command("admin", hello, timeout_seconds=seconds)
        reply = await _unless_woken(member.wake, request) if known is not None else await request
        if reply is None:
            return None  # woken: repeat the check without waiting
        process = reply.get("topologyVersion", {}).get("processId")
        if member.silent_since is not None and process != member.process:
            await member.drop()  # its machine has restarted without closing the connections
        member.silent_since, member.process = None, process
        now = clock.monotonic()
        if known is None:
            sample = now - start
            member.round_trip += (sample - member.round_trip) * (0.2 if member.round_trip else 1)
        described = topology.described(member.address, reply, now=now, round_trip=member.round_trip)
        self._check_identity(reply, described)
        if described.me != member.address:  # the name may resolve differently next time
            member.monitor.clear()
        self._update(described)
        server = self.view.server(member.address)
        if server is None or server.kind == topology.UNKNOWN:
            await asyncio.sleep(PAUSE_SECONDS)
            return None
        return server.version

    def _greet(self) -> Exchange:
        reply = yield from member_handshake(self._world, self._expected)()
        self._check_identity(reply, topology.described("", reply, now=0, round_trip=0))
        return reply

    def _check_identity(self, reply: Document, server: Server) -> None:
        """Raise WrongServerError unless a reply is from this set, or from its replacement.

        A router knows only the name of its config servers' set, which other clusters use too. A
        namesake is accepted if it has taken over all addresses, as after a restore.
        """
        self._expected.check_hello(reply)  # an empty server may have joined a set since connecting
        found = Identity.of(reply)
        if found is None or not server.hosts:
            return
        is_other = self._set_id not in ("", found.set_id)
        replaces = any(map(set(server.hosts).issuperset, (self._seeds, self._last_hosts)))
        if is_other and not replaces and not (self._expected.shard and found.cluster):
            Expected(set_id=self._set_id).check(found)
        if server.kind == topology.PRIMARY:
            self._set_id, self._last_hosts = found.set_id, server.hosts
            if is_other:
                self.view = replace(self.view, latest=None)  # its terms restart


async def _unless_woken(wake: asyncio.Event, request: Awaitable[Document]) -> Document | None:
    """Return the result of `request`, or None as soon as `wake` is set."""
    task = asyncio.ensure_future(request)
    waker = asyncio.ensure_future(wake.wait())
    try:
        await first_done(task, waker)
    finally:
        wake.clear()
        waker.cancel()
        if not task.done():
            task.cancel()
    try:
        return task.result() if task.done() else None
    finally:
        del task  # break the cycle task -> error -> traceback -> this frame


def _failure(reply: bytes) -> int:
    """Return the code of a reply that is a retryable error, otherwise 0."""
    if reply[BODY_AT + 4 : BODY_AT + 4 + len(NOT_OK)] != NOT_OK:
        return 0
    code = bson_codec.decode(reply[BODY_AT:]).get("code", 0)
    return code if code in RETRYABLE_CODES else 0


def _cursor_of(body: Document) -> int | None:
    """Return the cursor id that a getMore or killCursors refers to, otherwise None."""
    name = next(iter(body), "")
    if name == "getMore":
        return int(body[name]) if type(body[name]) in (int, Int64) else None
    cursors: Any = body.get("cursors") if name == "killCursors" else None
    if type(cursors) is list and cursors and type(cursors[0]) in (int, Int64):
        return int(cursors[0])
    return None


def _is_repeatable(body: Document, internal: bool) -> bool:
    """Return whether a command that may have run can be sent again, to any member."""
    return not _is_bound(body) and (may_retry(body) or (internal and is_idempotent(body)))


def _is_bound(body: Document) -> bool:
    """Return whether a command is bound to the member that holds its cursor."""
    return declaration_of(body).uses_cursor
