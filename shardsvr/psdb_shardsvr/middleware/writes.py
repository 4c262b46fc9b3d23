"""Middleware around writes: session checkout, the fsync lock and the wait for the commit."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.undo_marks import mark_in
from psdb_server.arguments.write_concerns import check_write_concern, parse_write_concern
from psdb_server.dispatch.command import Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.catalog.settings import Settings, default_concern
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.core.metadata_epoch import MetadataEpoch
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.middleware import write_block
from psdb_shardsvr.middleware.direct_writes import DirectWrites
from psdb_shardsvr.replication import replicated_writes
from psdb_shardsvr.transactions.waiting import check_out_session
from psdb_store.log.commands import LoggedCommand

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet


_BY_COMMIT: Final = (0, 1, "majority")
"""The write concerns that every committed write has met."""


def _routed_name(request: Request) -> object:
    """Return the name under which a router has sent the parts of one command to the shards."""
    client = request.body.get("$client")
    return client.get("command") if type(client) is dict else None


class WriteLayers:
    """The layers around a write, each followed by the condition under which it is a no-op."""

    def __init__(
        self,
        storage: Storage,
        replica_set: ReplicaSet | None,
        settings: Settings,
        fsync_lock: FsyncLock,
        checkout: SessionCheckout,
        admission: WriteAdmission,
        epoch: MetadataEpoch,
        direct: DirectWrites,
    ) -> None:
        self.direct = direct
        self._storage = storage
        self._replica_set = replica_set
        self._settings = settings
        self._fsync_lock = fsync_lock
        self._checkout = checkout
        self._admission = admission
        self._epoch = epoch

    def settled(self, run: Run) -> Run:
        timed = self._timed(run)
        return lambda request: replicated_writes.execute(
            self._storage, self._replica_set, request, self._write_concern(request), timed
        )

    def _timed(self, run: Run) -> Run:
        """Mark a write's log entries as one command, and fix its `operationTime`.

        That must precede the wait for the commit, during which others write.
        """

        async def timed(request: Request) -> Reply:
            with LoggedCommand(_routed_name(request), mark_in(request.body.get("comment"))):
                reply: Reply = await run(request)
            op, engine = request.op, self._storage.engine
            if request.command.commits_itself:
                op.write_time = engine.catalog_time
            elif op.write_time is None or not request.command.retryable:
                op.write_time = engine.state.last_at
            return reply

        return timed

    def under_fsync_lock(self, run: Run) -> Run:
        lock = self._fsync_lock

        async def entered(request: Request) -> Reply:
            await lock.enter(request.op)
            try:
                reply: Reply = await run(request)
            finally:
                lock.leave()
            return reply

        return entered

    def may_write(self, _template: RequestTemplate) -> bool:
        return self._admission.may_start()

    def with_session(self, run: Run) -> Run:
        checkout = self._checkout

        async def with_session(request: Request) -> Reply:
            lsid = request.generic.lsid
            assert lsid is not None
            await check_out_session(self._storage.engine, checkout, request, lsid)
            try:
                reply: Reply = await run(request)
            finally:
                checkout.release(lsid)
            return reply

        def write(request: Request) -> Coroutine[Any, Any, Reply]:
            return run(request) if request.generic.txn_number is None else with_session(request)

        return write

    def is_session_free(self, template: RequestTemplate) -> bool:
        """Return whether a write need not wait for its session or for a prepared transaction."""
        return template.txn_number is None or (
            template.lsid not in self._checkout and self._epoch.end is not None
        )

    async def write_through(
        self, request: Request, run: Callable[[], Coroutine[Any, Any, Reply]], *, replaces: bool
    ) -> Reply:
        """Run the writing part of an otherwise read-only command (`$out`, `$merge`, `mapReduce`).

        It gets the same treatment as a write command: the user write block, the fsync lock, the
        wait for the commit and the write concern. As in MongoDB, a shard `replaces` no collection
        unless a first write has met that concern.
        """
        write_block.admit(self._settings, request)
        if (
            replaces
            and request.routed
            and self._write_concern(request).get("w", 1) not in _BY_COMMIT
        ):
            check_write_concern(await self.settled(self.under_fsync_lock(self._no_op))(request))
        marked = self.direct.marked(lambda _request: run())
        reply: Reply = await self.settled(self.under_fsync_lock(marked))(request)
        return reply

    async def _no_op(self, _request: Request) -> Reply:
        self._storage.engine.writer.append_noop()
        return {}

    def _write_concern(self, request: Request) -> Document:
        """Return the command's write concern, or the cluster's default if it has none."""
        concern = request.generic.write_concern
        if concern or not request.command.write_concern or not self._settings.any_set:
            return concern
        return parse_write_concern(default_concern(self._settings, "defaultWriteConcern"))
