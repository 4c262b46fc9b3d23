"""The router's client of the config servers, through which it reads and changes the catalog.

A handler chooses one of two methods, and makes no decision of its own about outages:

- `from_primary` is for changes, and for reads that decide a change. It waits for an election, and
  repeats the commands whose declarations allow that.
- `from_any_member` is for routing, shards, users and settings. It asks the primary, and after
  `PATIENCE_SECONDS` also the secondaries. The first acceptable answer wins. The request to the
  primary keeps running meanwhile, so a read that no secondary can answer waits for an election.

A secondary may lag, so its answer is acceptable only under these conditions:

1. It is at least as new as every committed state that this router has seen. Otherwise a secondary
   could restore a role after the router has observed its revocation.
2. It does not report that something is absent, because that may have been created a moment ago.
3. The router reaches no primary, unless a shard's version check would correct a stale answer.

Equal reads that overlap share one request, so that a restarted router loads a routing table once
and not once for each client. A request that is already running may have been answered before its
new caller arrived. If that is too old for the caller, it shares the following request instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHECK
from psdb_server.declarations.table import declaration_of
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.peers.replica_set import ReplicaSetShard
from psdb_server.peers.shards import Shard
from psdb_world.background import BackgroundTasks
from psdb_world.futures import first_done, shield
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import World

PATIENCE_SECONDS: Final = 1.0
"""How long the primary may be unknown or silent before the secondaries are asked.

A healthy primary is also unknown for a moment, after the router's start or a lost connection.
"""
_SECONDARY_PAUSE_SECONDS: Final = 0.2
_SECONDARY: Final[Document] = {"$readPreference": {"mode": "secondary"}}


class Answer(Struct, frozen=True):
    """The result of `from_any_member`.

    Attributes:
        reply: The reply, which other callers may share and none may modify.
        time: The cluster time of the last log entry that it reflects.
        asked_at: The monotonic time before its request was sent.
    """

    reply: Document
    time: int
    asked_at: float
    is_from_primary: bool


class _Read(Struct, frozen=True):
    """The arguments of `from_any_member` that determine its request."""

    db: str
    command: Document
    on_secondary: Document
    is_absent: Callable[[Document], bool]
    is_verified: bool


type _Key = tuple[str, bytes, Callable[[Document], bool], bool]


def _never(_reply: Document) -> bool:
    return False


class ConfigServers:
    """The connection of one router to its config servers.

    Attributes:
        channel: The channel, for monitoring and for the requests of clients that use `admin` or
            `config` as ordinary databases.
    """

    def __init__(self, world: World, channel: Shard) -> None:
        self.channel = channel
        self._clock = world.clock
        self._tasks = BackgroundTasks(world)
        self._running: dict[_Key, asyncio.Task[Answer]] = {}
        self._seen = 0

    async def close(self) -> None:
        await self.channel.close()  # this fails the running reads

    def has_lost_primary(self) -> bool:
        """Return whether the router has reached no primary for `PATIENCE_SECONDS`."""
        return self._outage_seconds() >= PATIENCE_SECONDS

    async def settle(self) -> None:
        """If the primary has just become unknown, wait until it is found or counts as lost."""
        while 0 < self._outage_seconds() < PATIENCE_SECONDS:  # noqa: ASYNC110 -- it has no event
            await asyncio.sleep(_SECONDARY_PAUSE_SECONDS)

    def reaches_only_secondaries(self) -> bool:
        return self.has_lost_primary() and len(self.channel.failures()) < len(self.channel.pools())

    def _outage_seconds(self) -> float:
        return self.channel.outage_seconds() if isinstance(self.channel, ReplicaSetShard) else 0.0

    async def from_primary(self, db: str, command: Document) -> Document:
        """Run a command on the primary.

        Raises:
            MongoError: FailedToSatisfyReadPreference (133) without a primary, or
                InvalidOptions (72) if the server is no config server.
        """
        try:
            reply = await self.channel.command(db, command)
        except MongoError as error:
            if error.code == Code.COMMAND_NOT_FOUND and await self._lacks_role():
                raise MongoError(
                    Code.INVALID_OPTIONS,
                    "--configdb names a server that is not a config server. Correct the address, "
                    "or start the config servers with --configsvr",
                ) from error
            raise
        # Other replies can reflect an entry that never commits, and that no secondary will reach.
        is_committed = command.get("readConcern") == {"level": "majority"} or (
            declaration_of(command).writes and "writeConcernError" not in reply
        )
        if is_committed:
            self._seen = max(self._seen, operation_time(reply))
        return reply

    async def _lacks_role(self) -> bool:
        """Distinguish a server without the role from an older one that lacks a single command."""
        try:
            await self.channel.command("admin", {"_configsvrGetShards": 1})
        except MongoError as error:
            return error.code == Code.COMMAND_NOT_FOUND
        return False

    async def from_any_member(
        self,
        db: str,
        command: Document,
        *,
        is_absent: Callable[[Document], bool] = _never,
        is_verified: bool = False,
        on_secondary: Document | None = None,
    ) -> Answer:
        """Run a read on the primary, or on a secondary if the primary does not answer.

        Args:
            is_absent: Finds whether a reply reports that the requested object does not exist.
            is_verified: A shard will reject a stale answer. Otherwise the answer comes from a
                request that was sent after this call.
            on_secondary: The command for a secondary, if that refuses `command`.
        """
        key, seen = (db, bson_codec.encode(command), is_absent, is_verified), self._seen
        if (earlier := self._running.get(key)) is not None:
            answer = await _result_of(earlier)
            if is_verified and answer.time >= seen and not is_absent(answer.reply):
                return answer
        if key not in self._running:
            read = _Read(db, command, on_secondary or command, is_absent, is_verified)
            self._running[key] = self._tasks.detach(self._run_shared(key, read))
        return await _result_of(self._running[key])

    async def _run_shared(self, key: _Key, read: _Read) -> Answer:
        CHECK.set(None)  # killing the first caller must not fail the others
        try:
            if not isinstance(self.channel, ReplicaSetShard):
                return await self._ask_primary(read)
            return await self._ask_members(read)
        finally:
            del self._running[key]

    async def _ask_members(self, read: _Read) -> Answer:
        primary = self._tasks.detach(self._ask_primary(read))
        secondaries = self._tasks.detach(self._ask_secondaries(read))
        try:
            await first_done(primary, secondaries)
            return (primary if primary.done() else secondaries).result()
        finally:
            primary.cancel()
            secondaries.cancel()

    async def _ask_primary(self, read: _Read) -> Answer:
        asked_at = self._clock.monotonic()
        try:
            reply = await self.from_primary(read.db, read.command)
        except MongoError as error:
            # The channel to a replica set repeats reads itself, but that to a standalone does not.
            if error.code not in RETRYABLE_CODES or isinstance(self.channel, ReplicaSetShard):
                raise
            reply = await self.from_primary(read.db, read.command)
        return Answer(reply, operation_time(reply), asked_at, is_from_primary=True)

    def _may_use_secondary(self, read: _Read) -> bool:
        return read.is_verified or self.has_lost_primary()

    async def _ask_secondaries(self, read: _Read) -> Answer:
        """Return the first acceptable answer of a secondary. The caller cancels the wait."""
        await asyncio.sleep(max(0.0, PATIENCE_SECONDS - self._outage_seconds()))
        while True:
            if self._may_use_secondary(read):
                asked_at = self._clock.monotonic()
                with suppress(MongoError):
                    reply = await self.channel.command(read.db, read.on_secondary | _SECONDARY)
                    time = operation_time(reply)
                    is_recent = time >= self._seen and not read.is_absent(reply)
                    if is_recent and self._may_use_secondary(read):
                        self._seen = time  # a secondary applies only committed entries
                        return Answer(reply, time, asked_at, is_from_primary=False)
            await asyncio.sleep(_SECONDARY_PAUSE_SECONDS)


def operation_time(reply: Document) -> int:
    """Return the cluster time of the last log entry that a reply reflects."""
    return timestamp_to_int(reply["operationTime"])


async def _result_of(shared: asyncio.Task[Answer]) -> Answer:
    try:
        return await shield(shared)
    except MongoError as error:
        raise error.copy() from error  # each caller adds its own traceback
