"""Waits for replication progress: a cluster time, a write concern or confirmed leadership."""

from __future__ import annotations

import asyncio

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import shutting_down
from psdb_shardsvr.replication import write_concern as concerns
from psdb_shardsvr.replication.links import Peers
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_shardsvr.replication.states import stepped_down
from psdb_world.futures import retrieve_error


class ReplicationWaiters:
    """A condition variable: any progress calls `wake`, and each waiter rechecks its condition.

    Attributes:
        accepts_any_concern: A committed write meets every write concern. This is for the member of
            a mock, which stands for an application's set of unknown size and tags.
    """

    def __init__(self, replica_set: ReplicaSetState, peers: Peers) -> None:
        self._set = replica_set
        self._peers = peers
        self.accepts_any_concern = False
        self._waiting: list[asyncio.Future[None]] = []
        self._time_requests: dict[str, asyncio.Future[Document]] = {}

    def wake(self) -> None:
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if not waiter.done():
                waiter.set_result(None)

    async def progress(self) -> None:
        """Wait for a change of the commit index, a peer's position or the role."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        await waiter

    async def wait_for_time(
        self, request: Request, after: Timestamp, *, committed: bool = False
    ) -> None:
        """Wait until this member has applied, or `committed`, everything up to a cluster time.

        A primary appends a no-op to reach that time. A secondary asks its primary to do so.
        """
        last_request = 0.0
        while True:
            engine = self._set.storage.engine  # installing a snapshot replaces the engine
            reached = engine.state.last_time >= after
            if not reached and self._set.is_primary:
                engine.writer.append_noop()
                reached = True
            if reached and (not committed or engine.versions.committed_time >= after):
                return
            now = self._set.world.clock.monotonic()
            leader = self._set.leader
            if not reached and leader is not None and now - last_request > 1.0:
                last_request = now
                self._request_time(leader.host, after)
            try:
                async with asyncio.timeout(0.5):
                    await self.progress()
            except TimeoutError:
                pass
            request.op.check()

    def _request_time(self, host: str, after: Timestamp) -> None:
        if host not in self._time_requests:
            request = self._peers.request(host, {"_replSetAdvance": after}, 5.0)
            task = asyncio.ensure_future(request)
            self._time_requests[host] = task
            task.add_done_callback(lambda done: self._on_time_reply(host, done))

    def _on_time_reply(self, host: str, done: asyncio.Future[Document]) -> None:
        del self._time_requests[host]
        retrieve_error(done)  # the waiter retries

    def check_term(self, term: int) -> None:
        """Raise InterruptedDueToReplStateChange (11602) unless this member still leads `term`."""
        driver = self._set.driver
        if driver is None or not driver.is_serving or self._set.storage.engine.writer.term != term:
            raise stepped_down()

    def check_running(self) -> None:
        """Raise ShutdownInProgress (91) if replication has stopped, as a wait would never end."""
        driver, engine = self._set.driver, self._set.storage.engine
        if driver is not None and driver.is_closed and engine.writer.failure is None:
            raise shutting_down()

    async def linearize(self) -> None:
        """Confirm with a quorum that this member is still the leader, or raise."""
        driver = self._set.driver
        if driver is None or not self._set.is_primary:
            raise MongoError(
                Code.NOT_WRITABLE_PRIMARY,
                "cannot satisfy linearizable read concern on non-primary node",
            )
        if await driver.read_index() is None:
            raise shutting_down() if driver.is_closed else stepped_down()

    async def wait_for(self, index: int, concern: Document) -> Document | None:
        """Wait until a write concern is met for the committed log up to `index`.

        Return the `writeConcernError`, or None if the concern is met.
        """
        if self.accepts_any_concern:
            return None
        config = self._set.config
        assert config is not None
        failed = concerns.unsatisfiable(config, concern)
        if failed is not None:
            return failed
        w = concern.get("w", 1)
        if not concerns.is_more_than_majority(config, w):
            return None
        term = self._set.storage.engine.writer.term
        if self._set.driver is not None:
            self._set.driver.core.request_applied_reports(index)
            self._set.driver.schedule()
        while True:
            config = self._set.config
            assert config is not None
            if concerns.is_met(config, w, lambda row: self.has_reached(row, index)):
                return None
            self.check_term(term)
            self.check_running()
            await self.progress()

    def has_reached(self, row: MemberConfig, index: int) -> bool:
        """Return whether the leader knows that a member has applied the log up to `index`.

        Applied entries are both durable and visible to reads on that member. A delayed member
        counts as soon as it has flushed them.
        """
        if row.member_id == self._set.storage.engine.member.id:
            return True
        driver = self._set.driver
        progress = None if driver is None else driver.core.progress.get(row.member_id)
        if progress is None:
            return False
        return (progress.match if row.delay_seconds else progress.applied) >= index
