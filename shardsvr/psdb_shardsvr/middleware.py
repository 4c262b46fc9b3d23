"""A member's admissions and the middleware around its command handlers.

Admissions, and why they stand so:

primary
    Who is not the primary says so at once, not after it has waited for something.
history
    Slows writes down while the old versions that transactions may come for grow too large. Not
    those of transactions, for whose end others wait.
read time
    Waits until this member has applied what the client has seen. Before `ownership`, which is what
    the log says up to then.
profiling
    Marks what is to be noted, before anything of it has run.
ownership
    What a router relies on holds here. The last one that waits: reads begin with what it found.
raw data
    Time series have no buckets that `rawData` could show.
defaults
    The cluster's read concern and time limit, where a read brings none.
write block
    Users' writes are refused while `setUserWriteBlockMode` says so.

Layers of a write, the outermost first:

settle
    An answer (success, no-op, error, or the answer to a retry) waits until the log's end, as it
    stood when the command was executed, is committed: none rests on what may be undone.
fsync lock
    `fsync` with lock keeps writes out, and waits for those within. Inside `settle`, as a lock may
    be held while the log's end is committed.
turn
    One retryable write of a session at a time. Inside the fsync lock: who holds the turn must be
    able to go on, or a retry would wait for ever behind a write that waits for the lock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_query.numeric import clamp_to_long
from psdb_server.arguments.generic import WITH_RAW_DATA
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.middleware import Admission, Middleware, MiddlewareStack, Run
from psdb_server.sessions.transactions import ENDING
from psdb_shardsvr.catalog.settings import DEFAULT_MAX_TIME, WRITE_BLOCK, default_concern
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.replication import replicated_writes
from psdb_shardsvr.replication.write_replies import answer, on_one_member, with_failure
from psdb_shardsvr.transactions.middleware import StatementSteps, require_primary
from psdb_shardsvr.transactions.snapshot_reads import at_one_moment
from psdb_shardsvr.transactions.waiting import decided, take_turn
from psdb_world.hybrid_clock import number_of

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member


def _writes(command: Command) -> bool:
    return command.writes


def _takes_fsync_lock(command: Command) -> bool:
    return command.writes and not command.passes_lock


def _takes_turn(command: Command) -> bool:
    return _takes_fsync_lock(command) and command.retryable


def _reads_at_levels(command: Command) -> bool:
    return command.read_concern and not command.writes


def _takes_raw_data(command: Command) -> bool:
    return command.name in WITH_RAW_DATA


def _commits(command: Command) -> bool:
    return command.name in ENDING and command.name != "abortTransaction"


def _changes_itself(command: Command) -> bool:
    """Tell whether it does something itself: a coordinator has others do it, in their turn."""
    return command.name != "coordinateCommitTransaction"


def _takes_lock_in_transactions(command: Command) -> bool:
    return _commits(command) and _changes_itself(command)


def _is_statement(command: Command) -> bool:
    return command.name not in ENDING


class MemberSteps:
    """The steps, for one member."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self.turns = SessionCheckout()

    def road(self) -> MiddlewareStack:
        """Put them in their order."""
        primary = () if self._member.replica_set is None else (Admission("primary", self._primary),)
        return MiddlewareStack(
            (
                *primary,
                Admission("history", self._history, _takes_fsync_lock),
                Admission("read time", self._read_time),
                Admission("profiling", self._profiling),
                Admission("ownership", self._ownership),
                Admission("raw data", self._raw_data, _takes_raw_data),
                Admission("defaults", self._defaults, _reads_at_levels),
                Admission("write block", self._write_block, _writes),
            ),
            (
                Middleware("read concern", self._at_level, _reads_at_levels),
                Middleware("settle", self._settled, _writes),
                Middleware("fsync lock", self._under_fsync_lock, _takes_fsync_lock),
                Middleware("turn", self._in_turn, _takes_turn),
            ),
        )

    def transaction_middleware(self) -> MiddlewareStack:
        """Put those of a transaction's statements in their order; see `transactions.road`."""
        is_member = self._member.replica_set is not None
        primary = (Admission("primary", require_primary),) if is_member else ()
        steps = StatementSteps(self._member, self.turns)
        return MiddlewareStack(
            (
                Admission("members", steps.check_member),
                *primary,
                Admission("read time", self._read_time),
                Admission("profiling", self._profiling),
                Admission("ownership", steps.ownership(self._ownership), _is_statement),
                Admission("write block", self._write_block, _writes),
            ),
            (
                Middleware("settle", self._settled, _commits),
                Middleware("fsync lock", self._under_fsync_lock, _takes_lock_in_transactions),
                Middleware("turn", steps.in_turn, _changes_itself),
                Middleware("transaction", steps.as_part, _is_statement),
            ),
        )

    # -- admissions ------------------------------------------------------------------------------

    def _primary(self, request: Request) -> Awaitable[None] | None:
        replica_set = self._member.replica_set
        assert replica_set is not None
        return None if replica_set.admits(request.db) else replica_set.admit(request)

    def _read_time(self, request: Request) -> Awaitable[None] | None:
        concern = request.generic.read_concern
        if not concern or not ("afterClusterTime" in concern or "atClusterTime" in concern):
            return None
        after = concern.get("afterClusterTime")
        if after is not None and request.generic.autocommit is not None:
            if 0 < number_of(after) <= self._member.engine.versions.committed_at:
                return None
        return self._wait_for_time(request)

    async def _wait_for_time(self, request: Request) -> None:
        """Wait for the time that is asked for: one member has applied every one it has given."""
        member = self._member
        concern = request.generic.read_concern
        name = "atClusterTime" if "atClusterTime" in concern else "afterClusterTime"
        after = concern[name]
        if after == Timestamp(0, 0):
            raise MongoError(Code.INVALID_OPTIONS, f"{name} cannot be a null timestamp")
        if after > member.clock.now:
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"readConcern {name} value must not be greater than the current clusterTime",
            )
        committed = concern.get("level") in ("majority", "snapshot")
        if member.replica_set is not None:
            await member.replica_set.waiters.wait_for_time(request, after, committed=committed)
        elif committed and member.engine.versions.committed_time < after:
            await member.engine.committed(member.engine.log_end)
        if request.generic.autocommit is None:  # a transaction waits for its view's time
            await decided(member, request, number_of(after))

    def _profiling(self, request: Request) -> None:
        profiler = self._member.profiler
        if profiler.active and profiler.level(request.db).level:
            request.op.profiled = True

    def _ownership(self, request: Request) -> Awaitable[None] | None:
        routed = request.message.routed or request.generic.routed
        versions = self._member.sharding.versions
        if routed is None or versions.admits(request, routed):
            return None
        return versions.admit(request, routed, request.target)

    def _raw_data(self, request: Request) -> None:
        if not request.generic.raw_data:
            return
        names = [row.get("ns") for row in request.args.get("nsInfo", ()) if type(row) is dict]
        for ns in names or [request.op.ns]:
            db, _, name = str(ns).partition(".")
            found = self._member.engine.collection(db, name)
            if found is not None and found.is_timeseries:
                raise MongoError(
                    Code.COMMAND_NOT_SUPPORTED,
                    f"PSDB keeps measurements without buckets: use {ns} without rawData",
                )

    def _defaults(self, request: Request) -> None:
        concern = request.generic.read_concern
        settings = self._member.settings
        if settings.any_set:
            concern = concern or default_concern(settings, "defaultReadConcern")
            limit = settings.get(DEFAULT_MAX_TIME).get("readOperations")
            if limit and request.body.get("maxTimeMS") is None:
                request.op.limit(clamp_to_long(limit))
        if concern:
            request.op.committed = concern.get("level") == "majority"

    def _write_block(self, request: Request) -> None:
        settings = self._member.settings
        if settings.any_set and settings.get(WRITE_BLOCK):
            check_write_block(request)

    def _history(self, _request: Request) -> Awaitable[None] | None:
        """Return what a write has to wait for, seldom anything."""
        seconds = self._member.engine.versions.pause_seconds
        return asyncio.sleep(seconds) if seconds else None

    # -- layers ----------------------------------------------------------------------------------

    def _at_level(self, run: Run) -> Run:
        async def confirmed(request: Request) -> Reply:
            reply: Reply = await run(request)
            await self._member.linearize()
            return reply

        def read(request: Request) -> Coroutine[Any, Any, Reply]:
            concern = request.generic.read_concern
            level = concern.get("level") if concern else None
            if level == "snapshot":
                return at_one_moment(self._member, request, run)
            return confirmed(request) if level == "linearizable" else run(request)

        return read

    def _settled(self, run: Run) -> Run:
        member = self._member
        replica_set = member.replica_set
        if replica_set is not None:
            return lambda request: replicated_writes.execute(member, replica_set, request, run)

        async def settled(request: Request) -> Reply:
            lone = member.engine.journal.writes_alone(request.connection.id)
            try:
                reply: Reply = await run(request)
            except MongoError:
                await member.engine.committed(member.engine.log_end, lone=lone)
                raise
            await member.engine.committed(member.engine.log_end, lone=lone)
            concern = member.write_concern(request)
            if not concern:
                return reply
            return with_failure(answer(request, reply, concern), on_one_member(concern))

        return settled

    def _under_fsync_lock(self, run: Run) -> Run:
        lock = self._member.fsync_lock

        async def entered(request: Request) -> Reply:
            await lock.enter(request.op)
            try:
                reply: Reply = await run(request)
            finally:
                lock.leave()
            return reply

        return entered

    def _in_turn(self, run: Run) -> Run:
        turns = self.turns

        async def in_turn(request: Request) -> Reply:
            lsid = request.generic.lsid
            assert lsid is not None
            await take_turn(self._member, turns, request, lsid)
            try:
                reply: Reply = await run(request)
            finally:
                turns.release(lsid)
            return reply

        def write(request: Request) -> Coroutine[Any, Any, Reply]:
            return run(request) if request.generic.txn_number is None else in_turn(request)

        return write

    # -- writes within reads ---------------------------------------------------------------------

    async def write_through(
        self, request: Request, run: Callable[[], Coroutine[Any, Any, Reply]]
    ) -> Reply:
        """Run what writes within a command that else reads (`$out`, `$merge`, `mapReduce`).

        It is held to all that holds for commands that always write: the block of users' writes,
        the lock of `fsync`, the wait for the log, the write concern.
        """
        self._write_block(request)
        reply: Reply = await self._settled(self._under_fsync_lock(lambda _request: run()))(request)
        return reply


def check_write_block(request: Request) -> None:
    """Raise 371 for a user's write while `setUserWriteBlockMode` refuses them."""
    if request.db not in ("admin", "config", "local") or request.command.name in _ON_ADMIN:
        raise MongoError(Code.USER_WRITES_BLOCKED, "User writes blocked")


_ON_ADMIN: Final = ("bulkWrite", "renameCollection")
"""Commands on admin that write to databases of users."""
