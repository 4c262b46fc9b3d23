"""Write commands: executed immediately, acknowledged after the log commits.

In a replica set, a reply is valid only for the term in which the command ran. If the primary
stepped down in the meantime, the write may be rolled back, and the client gets the retryable
InterruptedDueToReplStateChange (11602) instead.

A committed entry proves that its primary was still the leader. A command that appends no entry has
no such proof: a deposed primary could reply "no such transaction" or "already done" from stale
state. If other servers act irrevocably on a reply, leadership is confirmed with a quorum first.
"""

from __future__ import annotations

import asyncio
from copy import copy
from typing import TYPE_CHECKING, Any, Final

from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.declarations.table import declared
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.payload import release_payload
from psdb_server.sessions.transactions import ENDING
from psdb_shardsvr.concurrency.write_timeout import WriteTimeout, WriteTimeoutError
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication import write_concern as concerns
from psdb_shardsvr.replication.states import not_primary
from psdb_shardsvr.replication.write_replies import answer, on_one_member, with_failure

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet


class CommitWait(Struct):
    """The wait of one write for its commit and its write concern, on any kind of member.

    Attributes:
        term, undone: The writer's term and the number of undone entries when the write began.
        lone: There is no concurrent writer; see `Engine.committed`.
        has_logged: The write has appended an entry. Set it before any yield, because the entries
            that others append later are not awaited, and so prove nothing.
        limit: The `wtimeout`, if it has begun before the wait.
    """

    storage: Storage
    replica_set: ReplicaSet | None
    term: int
    undone: int
    lone: bool
    has_logged: bool = False
    limit: WriteTimeout | None = None

    @staticmethod
    def begin(storage: Storage, replica_set: ReplicaSet | None, *, lone: bool) -> CommitWait:
        engine = storage.engine
        return CommitWait(storage, replica_set, engine.writer.term, engine.state.undone, lone)

    async def finish(
        self, op: Operation, command: Command, concern: Document, failed: MongoError | None
    ) -> Document | None:
        """Wait, and return any `writeConcernError`. Raises `failed`, the command's own error."""
        replica_set, engine = self.replica_set, self.storage.engine
        try:
            if replica_set is None:
                await engine.committed(engine.log_end, lone=self.lone)
                if failed is not None:
                    raise failed
                engine.check_nothing_undone(self.undone)
                return on_one_member(concern) if concern else None
            op.awaited_concern = concern.get("w", 1)
            confirms = not self.has_logged and is_final(command.name)
            limit = self.limit or write_timeout(self.storage, concern)
            failure = await settle(
                replica_set, concern, self.term, limit, lone=self.lone, confirms=confirms
            )
        except asyncio.CancelledError as canceled:
            # A server that sent an internal command would overlook a `writeConcernError`.
            if failed is not None or not command.write_concern:
                raise
            return concerns.interrupted(concern, op.cause_of(canceled))
        if failed is not None:
            raise failed if failure is None else _with_both(failed, failure)
        return failure


async def execute(
    storage: Storage, replica_set: ReplicaSet | None, request: Request, concern: Document, run: Run
) -> Reply:
    """Run a write command and wait for its write concern."""
    log_end = storage.engine.log_end
    lone = storage.engine.journal.is_single_writer(request.connection.id)
    wait = CommitWait.begin(storage, replica_set, lone=lone)
    failed: MongoError | None = None
    reply: Any = None
    try:
        if replica_set is None or (limit := write_timeout(storage, concern)) is None:
            reply = await run(request)
        else:
            wait.limit = limit
            is_ddl = request.command.commits_itself
            reply = await limit.run(replica_set.tasks, run(request), is_ddl=is_ddl)
    except MongoError as error:
        failed = error
    except WriteTimeoutError:
        assert replica_set is not None
        return _unfinished(replica_set, request, concern, wait)
    except asyncio.CancelledError as canceled:
        is_waiting = (
            replica_set is not None and storage.engine.commit_index < storage.engine.log_end
        )
        if request.command.empty_reply is None or not is_waiting:
            raise
        cause = request.op.cause_of(canceled)
        return with_failure(_nothing_done(request), concerns.interrupted(concern, cause))
    wait.has_logged = storage.engine.log_end > log_end
    if request.received and request.command.retryable and replica_set is not None and not failed:
        release_payload(request)
    failure = await wait.finish(request.op, request.command, concern, failed)
    return with_failure(answer(request, reply, concern), failure)


def is_final(name: str) -> bool:
    """Return whether the sender treats this command's reply as authoritative."""
    return name in ENDING or (name.startswith("_") and not declared(name).may_be_stale)


async def _confirm_leadership(
    replica_set: ReplicaSet, concern: Document, limit: WriteTimeout | None
) -> Document | None:
    try:
        async with asyncio.timeout(None if limit is None else limit.left):
            await replica_set.waiters.linearize()
    except TimeoutError:
        return concerns.timed_out(concern)
    return None


def write_timeout(storage: Storage, concern: Document) -> WriteTimeout | None:
    timeout_ms = int(concern.get("wtimeout", 0)) if concern else 0
    return WriteTimeout(storage.engine, timeout_ms / 1000) if timeout_ms > 0 else None


def _unfinished(
    replica_set: ReplicaSet, request: Request, concern: Document, wait: CommitWait
) -> Reply:
    """Reply to a command whose `wtimeout` has expired before it changed any document."""
    replica_set.waiters.check_term(wait.term)
    replica_set.waiters.check_running()
    # The client has its reply, so neither a disconnect nor `maxTimeMS` may stop a logged change.
    request.op.connection = request.op.deadline = None
    assert replica_set.config is not None
    failure = concerns.unsatisfiable(replica_set.config, concern) or concerns.timed_out(concern)
    if wait.limit is not None and wait.limit.is_canceled:
        failure["errmsg"] += "; the command was not executed"
    return with_failure(_nothing_done(request), failure)


def _nothing_done(request: Request) -> Document:
    name = request.command.name
    if name == "bulkWrite":
        counts = dict.fromkeys(_BULK_COUNTS, 0)
        return {"cursor": _empty_cursor("admin.$cmd.bulkWrite"), **counts}
    if name == "aggregate":
        target = request.target if type(request.target) is str else "$cmd.aggregate"
        return {"cursor": _empty_cursor(f"{request.db}.{target}")}
    return {key: copy(value) for key, value in (request.command.empty_reply or {}).items()}


def _empty_cursor(ns: str) -> Document:
    return {"id": Int64(0), "firstBatch": [], "ns": ns}


_BULK_COUNTS: Final = ("nErrors", "nInserted", "nMatched", "nModified", "nUpserted", "nDeleted")


def _with_both(error: MongoError, failure: Document) -> MongoError:
    """Return a failed command's error, with the `writeConcernError` attached if it applies."""
    if failure["code"] in (Code.WRITE_CONCERN_FAILED, Code.UNSATISFIABLE_WRITE_CONCERN):
        error.extra = {**error.extra, "writeConcernError": failure}
    return error


_NOT_PASSED_ON: Final = frozenset({"$clusterTime", "$db", "$readPreference"})


async def forward_to_primary(replica_set: ReplicaSet, request: Request) -> Document:
    """Forward a writing aggregation (`$out`, `$merge`) from a secondary to the primary.

    The whole pipeline runs there, so its input is as current as its target.
    """
    leader = replica_set.leader
    if leader is None:
        raise not_primary()
    command = {name: value for name, value in request.body.items() if name not in _NOT_PASSED_ON}
    if request.op.grants is not None:
        command |= request.op.grants.audit_field()
    reply = await replica_set.transport.peers.request(
        leader.host, command, request.op.remaining_seconds(), db=request.db, member=leader.member_id
    )
    return {
        name: value
        for name, value in reply.items()
        if name not in ("$clusterTime", "ok", "operationTime")
    }


async def settle(
    replica_set: ReplicaSet,
    concern: Document,
    term: int,
    limit: WriteTimeout | None,
    *,
    lone: bool,
    confirms: bool = False,
) -> Document | None:
    """Wait until the writes of `term` are committed and the write concern is met.

    `lone` means that there is no concurrent writer; see `Engine.committed`. With `confirms`, a
    quorum then confirms that this member is still the primary.
    """
    replica_set.waiters.check_term(term)  # a follower's log tail may never commit
    replica_set.waiters.check_running()
    failure = await _wait(replica_set, concern, limit, lone=lone)
    replica_set.waiters.check_term(term)
    if failure is None and confirms:
        return await _confirm_leadership(replica_set, concern, limit)
    return failure


async def _wait(
    replica_set: ReplicaSet, concern: Document, limit: WriteTimeout | None, *, lone: bool
) -> Document | None:
    index = replica_set.storage.engine.log_end
    if limit is None:
        await replica_set.storage.engine.committed(index, lone=lone)
        return await replica_set.waiters.wait_for(index, concern) if concern else None
    try:
        async with asyncio.timeout(limit.left):
            await replica_set.storage.engine.committed(index)
            return await replica_set.waiters.wait_for(index, concern)
    except TimeoutError:
        assert replica_set.config is not None
        return concerns.unsatisfiable(replica_set.config, concern) or concerns.timed_out(concern)
