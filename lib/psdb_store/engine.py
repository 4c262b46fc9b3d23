"""The storage engine's entry point: one `Engine` per data directory.

The primary applies a write to memory immediately (`unit`) and appends it to the write-ahead log,
which is also the Raft log and the oplog. The caller then waits for the commit index to reach the
entry (`committed`). The components are public attributes:

- `state`: the in-memory state machine, with the applied and commit indexes;
- `writer`: appends the entries that this member creates, or rejects writes;
- `raft_log`: Raft's interface to the log (terms, replicated entries, commit, truncation);
- `log_reader`: reads committed entries while they are retained;
- `checkpointer`: saves the state to the data files, which `startup` loads.

On a disk that `is_read_only`, the engine recovers as usual, and then runs no checkpoints; see
`psdb_world.files.overlay_disk`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_query.geo.stored_shapes import SHAPE_CACHE
from psdb_store import catalog_changes, statistics
from psdb_store.blocks.upkeep import BlockUpkeep
from psdb_store.blocks.verification import Verifier
from psdb_store.catalog_changes import Block, Change, Precondition, TargetCheck
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.damaged_member import without_data
from psdb_store.errors import DiskFullError, StorageDamagedError, disk_failure, in_use, is_disk_full
from psdb_store.files import derived
from psdb_store.files.checkpoint import Checkpointer
from psdb_store.files.checkpoint_schedule import CheckpointSchedule
from psdb_store.files.durable import make_durable_dirs
from psdb_store.files.file_writer import FileSpace
from psdb_store.files.inventory import LOCK_NAME
from psdb_store.full_disk import SpaceWaiter
from psdb_store.indexes.builds import Progress
from psdb_store.indexes.index import Index
from psdb_store.log.entry import LogEntry
from psdb_store.log.hard_state import OPLOG_BYTES, OWN_INDEXES, WITNESS, has_standalone_writes
from psdb_store.log.log_reader import LogReader
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.raft_log import RaftLog
from psdb_store.log.segments import format_after
from psdb_store.options import StoreOptions
from psdb_store.own_indexes import OwnIndexes
from psdb_store.records import record
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.startup import Recovered, recover
from psdb_store.totals import Totals
from psdb_store.transactions.created_collections import CollectionCreator
from psdb_store.transactions.quota import StagingQuota
from psdb_store.transactions.registry import OpenTransactions
from psdb_store.write_unit import WriteUnit
from psdb_world import collector
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock, timestamp_to_int
from psdb_world.ports import World

__all__ = ["LOCK_NAME", "Engine", "LogEntry", "ReadView", "StoreOptions", "WriteUnit"]

STALL_SECONDS: Final = 0.5
"""A healthy set commits within this time, which is less than the default election timeout."""
LEFT_SET: Final = (
    "This write has taken the member out of its replica set. It can rejoin only with an empty data "
    "directory, or by a forced reconfiguration"
)


class Engine:
    """An open data directory. Create one with `Engine.open`.

    Attributes:
        clock: The hybrid logical clock that timestamps log entries.
        member: This member's id, Raft term and vote.
        state, catalog, sessions, versions: The in-memory state built from the log.
        journal: The files of the write-ahead log.
        record_cache: The cache that evicts checkpointed records and reads them back.
        blocks: Maintains the derived BSON of large collections.
        schedule: Triggers background checkpoints.
        catalog_lock: Held by the catalog change in progress.
        transactions: The open transactions.
        quota: Limits the documents that the transactions of clients stage.
        damage: The files that are known to be damaged.
        on_resumed: Called when writes are accepted again after a full disk; see `full_disk`.
        release_lock: Unlocks the directory.
    """

    _stalled_index = -1
    """The commit index at which a write last found the log stalled."""

    def __init__(
        self,
        world: World,
        dbpath: str,
        clock: HybridClock,
        options: StoreOptions,
        recovered: Recovered,
        release_lock: Callable[[], None],
    ) -> None:
        self.world = world
        self.log = world.log.bind(component="STORAGE")
        self.dbpath = dbpath
        self.clock = clock
        self.options = options
        self._backlog_bytes = options.backlog_bytes
        self.member = recovered.member
        self.state = state = recovered.state
        self.catalog = state.catalog
        self.sessions = state.sessions
        self.versions = versions = state.versions
        self.record_cache = recovered.record_cache
        self.journal = journal = recovered.journal
        self.schedule = CheckpointSchedule(options, recovered.log_bytes, BackgroundTasks(world))
        self.writer = LogWriter(world, clock, journal, state, self.schedule, recovered.member.term)
        self.raft_log = RaftLog(
            journal,
            state,
            self.writer,
            recovered.record_cache.damage,
            alone=options.alone,
            saved_format=recovered.saved_format,
            recovered_terms=recovered.terms,
        )
        self.log_reader = LogReader(journal, versions)
        space = FileSpace(world.disk, dbpath, self.record_cache)
        self.blocks = BlockUpkeep(world, space, self.catalog, recovered.pager)
        self.blocks.may_write = self._may_write_derived
        self.totals = Totals(self.catalog, self.blocks.wants_blocks)
        self._tasks = BackgroundTasks(world)
        self.checkpointer = Checkpointer(
            self.blocks, options, recovered, self.schedule, self.raft_log, self.log_reader,
            self.committed, self.log,
        )  # fmt: skip
        self.damage = self.record_cache.damage
        self.on_resumed: Callable[[], None] = lambda: None
        self._space_waiter = SpaceWaiter(self)
        self.writer.on_disk_full = self._space_waiter.begin
        self.writer.failure = self.writer.refusal = journal.failure
        journal.on_failure, journal.free_space = self.writer.fail, self.blocks.truncate_all
        journal.commit = lambda: versions.commit_index
        self.catalog_lock = asyncio.Lock()
        creator = CollectionCreator(world, self.catalog_lock)
        self.transactions = OpenTransactions(self.writer, state, creator)
        self._changes = catalog_changes.CatalogChanges(
            world, clock, state, journal, self.writer, self.transactions, self.committed,
            self.catalog_lock, options.slice_documents,
        )  # fmt: skip
        self.release_lock = release_lock
        self._join_budget()
        self._report_to_schedule()
        if self.is_witness:
            self.become_witness()
        if OPLOG_BYTES in self.member.marks:
            self.set_oplog_retention(self.member.marks[OPLOG_BYTES], None)

    @property
    def is_witness(self) -> bool:
        """Whether this is the store of an arbiter: it keeps the log, and skips its effects."""
        return WITNESS in self.member.marks

    def become_witness(self) -> None:
        """Make this empty store a witness for good."""
        self.member.marks[WITNESS] = self.state.applier.skips_effects = True
        self.log_reader.witnessed_after = 0

    def _report_to_schedule(self) -> None:
        """Register the callbacks that count the memory that only a checkpoint can free."""
        self.state.on_applied = self.schedule.note_entry
        self.record_cache.on_superseded = self.sessions.on_growth = self.schedule.note_superseded

    def _join_budget(self) -> None:
        """Add to the budget what startup does not use: fixed memory and process-wide caches."""
        budget = self.record_cache.budget
        self.quota = StagingQuota(budget)
        budget.fixed_bytes = lambda: (
            self.versions.kept_bytes
            + self.checkpointer.fixed_bytes
            + self.quota.memory_bytes
            + COLUMN_BUDGET.gathered_bytes
        )
        budget.add("columns", COLUMN_BUDGET)
        budget.add("decoded", record.DOCUMENT_CACHE)
        budget.add("shapes", SHAPE_CACHE)
        loop = asyncio.get_running_loop()

        def on_growth() -> None:
            """Those caches also grow on other threads, which must not evict from this engine."""
            try:
                is_own = asyncio.get_running_loop() is loop
            except RuntimeError:
                return
            if is_own:
                budget.update()

        COLUMN_BUDGET.on_growth = record.DOCUMENT_CACHE.on_growth = on_growth

    # -- lifecycle -------------------------------------------------------------------------------

    @classmethod
    async def open(
        cls,
        world: World,
        dbpath: str,
        *,
        clock: HybridClock | None = None,
        options: StoreOptions | None = None,
    ) -> Engine:
        """Lock a data directory, run recovery, and return an engine that is ready for use.

        Args:
            dbpath: An absolute path; created if it does not exist.
            clock: The node's hybrid logical clock; None creates one.

        Raises:
            MongoError: DBPathInUse (98), or UnsupportedFormat (12) for a newer file format.
            StorageDamagedError: Durable data is corrupt. The error names the file and line.
                A member with replicas starts nevertheless, if it can; see `damaged_member`.
        """
        clock, options = clock or HybridClock(world.clock), options or StoreOptions()
        make_durable_dirs(world.disk, dbpath)
        release = _lock(world, dbpath)
        try:
            with collector.paused():
                try:
                    recovered = await recover(world, dbpath, clock, options)
                except StorageDamagedError as error:
                    if options.alone:
                        raise
                    recovered = without_data(world, dbpath, clock, options, error)
                engine = cls(world, dbpath, clock, options, recovered, release)
                await engine._begin(recovered)
        except BaseException:
            release()
            raise
        return engine

    async def _begin(self, recovered: Recovered) -> None:
        options = self.options
        if options.gc_freeze:
            collector.gc_freeze()
        if options.alone and self.state.applier.applied.index < self.log_end:
            self._keep_delay()
        elif options.alone and self._is_one_of_several and not self.has_standalone_writes:
            self._keep_membership(recovered)
        elif options.alone:
            await self._elect_itself()
        if options.background and not isinstance(self.writer.failure, StorageDamagedError):
            self.schedule.begin(
                self._checkpoint_in_background, self.state.prepared.large_ones_settled
            )
            verifier = Verifier(self.world.clock, self.blocks, options)
            self._tasks.supervise("BlockUpkeep", self.blocks.run)
            self._tasks.supervise("DataFileVerifier", verifier.run)

    def _may_write_derived(self) -> bool:
        return not self.checkpointer.is_held and not self._keeps_files

    @property
    def keeps_membership(self) -> bool:
        """Whether this is a standalone that a log entry would take out of its replica set."""
        return self.writer.before_append is not None

    @property
    def _keeps_files(self) -> bool:
        return self.world.disk.is_read_only or self.keeps_membership

    @property
    def _is_one_of_several(self) -> bool:
        return any(len(config["members"]) > 1 for _, config in self.state.memberships)

    @property
    def has_standalone_writes(self) -> bool:
        """Whether this member wrote as a standalone, and so left the history of its set."""
        memberships = self.state.memberships
        return bool(memberships) and has_standalone_writes(self.member.marks, memberships[-1][0])

    @property
    def has_own_indexes(self) -> bool:
        """Whether this member has ever changed an index without a log entry."""
        return OWN_INDEXES in self.member.marks

    def _keep_delay(self) -> None:
        """Serve a delayed member's data as a standalone. A write would follow unapplied entries."""
        self.writer.failure = self.writer.refusal = MongoError(
            Code.ILLEGAL_OPERATION,
            "this delayed member has log entries that it has not applied, so it is read-only "
            "without --replSet",
        )
        self.writer.before_append = self.writer.check_writable

    def _keep_membership(self, recovered: Recovered) -> None:
        """Serve a member's data as a standalone, and keep its log and checkpoint until it writes.

        The end of the log counts as committed only in memory, because the set may yet discard it.
        """
        writer, journal, commit = self.writer, self.journal, recovered.commit
        self._changes.own_indexes = OwnIndexes(
            self.member, commit, recovered.saved.index, recovered.unsettled
        )
        writer.term = self.member.term + 1
        writer.entry_format = format_after(self.raft_log.log_format())
        writer.advance_to_next_second()

        def leave_set() -> None:
            try:
                self.member.leave_set(writer.term, (journal.end.term, journal.end.index))
            except OSError as error:
                self.fail_disk(error, "the member's file")
                writer.check_writable()
            writer.before_append, journal.commit = None, lambda: self.versions.commit_index
            self._changes.own_indexes = None
            self.log.warning(7100043, LEFT_SET)

        writer.before_append, journal.commit = leave_set, lambda: commit

    async def _elect_itself(self) -> None:
        """Begin a term as the only voter. On a full disk, serve reads and reject writes."""
        try:
            await self.member.advance(self.member.term + 1)
            await self.committed(self.raft_log.begin_term(self.member.term))
        except OSError as error:
            if not is_disk_full(error):
                raise
            self.fail_disk(error, "the member's file")
        except MongoError as error:
            if error.code != Code.OUT_OF_DISK_SPACE:
                raise
            self.raft_log.step_down(error, error)  # so that no read waits for the no-op

    @property
    def is_closed(self) -> bool:
        """Whether the engine is closed or closing."""
        return self.writer.is_closed

    async def close(
        self,
        *,
        save: bool = True,
        keep_lock: bool = False,
        save_derived: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Run a final checkpoint if `save` is set, close the log and unlock the directory.

        `save_derived` runs after that checkpoint, while the directory is still locked.
        """
        if self.is_closed:
            return
        self.writer.is_closed = True
        self.schedule.stop()
        await self._space_waiter.stop()
        await self._tasks.stop()
        if self.blocks.has_files.is_set():  # a canceled task may have left a write on the thread
            await self.world.disk.submit(derived.THREAD, lambda: None)
        if not save:
            await self.checkpointer.abandon()
        await self.schedule.finish()
        try:
            if save and self.writer.failure is None and not self.world.disk.is_read_only:
                await self.checkpoint()
                if save_derived is not None:
                    await save_derived()
        finally:
            await self.journal.close()
            self.record_cache.close()
            if not keep_lock:
                self.release_lock()

    # -- catalog -------------------------------------------------------------------------------

    def databases(self) -> list[str]:
        """Return the sorted names of the databases that contain a collection or view."""
        return sorted(self.catalog.by_name)

    def collections(self, db: str) -> list[Collection]:
        """Return the collections and views of a database, sorted by name."""
        return [c for _, c in sorted(self.catalog.by_name.get(db, {}).items())]

    def collection(self, db: str, name: str) -> Collection | None:
        """Return a collection or view, or None if it does not exist."""
        of_db = self.catalog.by_name.get(db)  # hot path: called several times per command
        return None if of_db is None else of_db.get(name)

    async def create_collection(
        self,
        db: str,
        name: str,
        options: Document,
        uuid: bytes | None = None,
        by: str = "",
        check: Precondition = None,
    ) -> Collection:
        """Create a collection or view. Raises NamespaceExists (48) if the name is in use."""
        return await self._changes.create(db, name, options, uuid, by, check)

    async def create_with_indexes(self, db: str, name: str, specs: list[Document]) -> Collection:
        """Create a collection and its indexes; see `CatalogChanges.create_with_indexes`."""
        return await self._changes.create_with_indexes(db, name, specs)

    # The following methods are not coroutines, so that they capture `c.ns` when called: the
    # collection may be renamed while the change waits.

    def drop_collection(self, c: Collection, by: str = "") -> Change:
        """Drop a collection or view.

        Raises NamespaceNotFound (26) if it is dropped or renamed while the change waits.
        """
        return self._changes.drop(c, c.ns, by)

    def drop_database(
        self, db: str, known: Sequence[Collection] | None = None, by: str = ""
    ) -> Change:
        """Drop a database's collections in one log entry, or only those in `known` if given."""
        return self._changes.drop_database(db, known, by)

    @property
    def catalog_time(self) -> int:
        """The cluster time of the last catalog change, or a later one if that is not known."""
        index, at = self._changes.last
        return at if index and index == self.state.catalog_index else self.state.last_at

    def rename_collection(
        self,
        c: Collection,
        to_db: str,
        to_name: str,
        drop_target: bool = False,
        by: str = "",
        check: TargetCheck | None = None,
        held: Block = None,
        original: Collection | None = None,
    ) -> Change:
        """Rename a collection.

        Raises NamespaceExists (48) if the target exists and `drop_target` is not set.
        """
        return self._changes.rename(c, c.ns, to_db, to_name, drop_target, by, check, held, original)

    def set_options(
        self,
        c: Collection,
        options: Document,
        requested: Document | None = None,
        by: str = "",
        check: Precondition = None,
    ) -> Coroutine[Any, Any, bool]:
        """Replace a collection's options (`collMod`); return False if they changed meanwhile."""
        return self._changes.set_options(c, c.ns, c.options, options, requested or {}, by, check)

    def set_search_indexes(
        self, c: Collection, edit: Callable[[Document | None], Document | None]
    ) -> Change:
        """Change the definitions of search indexes; see `CatalogChanges.set_search_indexes`."""
        return self._changes.set_search_indexes(c, c.ns, edit)

    def adopt_search_indexes(self, c: Collection, offered: Document) -> Change:
        """Adopt another shard's search index definitions, unless the local ones are as recent."""

        def newer(current: Document | None) -> Document | None:
            return offered if current is None or current["revision"] < offered["revision"] else None

        return self.set_search_indexes(c, newer)

    def create_index(
        self, c: Collection, spec: Document, progress: Progress = None
    ) -> Coroutine[Any, Any, Index]:
        """Build one index, like `create_indexes`."""
        return self._changes.create_index(c, c.ns, spec, progress)

    def create_indexes(
        self,
        c: Collection,
        specs: list[Document],
        progress: Progress = None,
        waiting: catalog_changes.WaitContext = nullcontext,
        by: str = "",
    ) -> Coroutine[Any, Any, list[Index]]:
        """Build indexes without blocking writes; see `CatalogChanges.create_indexes`."""
        return self._changes.create_indexes(c, c.ns, specs, progress, waiting, by)

    def drop_index(self, c: Collection, name: str, by: str = "") -> Change:
        """Drop an index. A build in progress fails with IndexBuildAborted (276)."""
        return self._changes.drop_index(c, c.ns, name, by)

    def set_index_options(self, c: Collection, name: str, changed: Mapping[str, Any]) -> Change:
        """Change options of an index (`collMod`)."""
        return self._changes.set_index_options(c, c.ns, name, changed)

    def forget_sessions(self, lsids: list[SessionId]) -> Change:
        """Remove the retryable-write records of expired sessions, on all members."""
        return self._changes.forget_sessions(lsids)

    # -- writing ---------------------------------------------------------------------------------

    @property
    def log_end(self) -> int:
        """Index of the last appended entry. Replies wait until it is committed."""
        return self.journal.end.index

    @property
    def commit_index(self) -> int:
        """Index of the last committed entry. Entries up to it are never rolled back."""
        return self.versions.commit_index

    def unit(self, by: str = "", unsharded: Collection | None = None) -> WriteUnit:
        """Begin a write unit. There must be no `await` before its `commit` or `abort`.

        Args:
            by: The origin recorded in the log: a command name, an internal origin listed in
                `log.entry`, or "" for the server's own bookkeeping.
            unsharded: A collection that the caller knows to have no shard key.

        Raises NotWritablePrimary (10107) on a non-primary, or the fatal error after a disk failure.
        """
        return WriteUnit(self.writer, by, unsharded)

    @property
    def is_stalled(self) -> bool:
        """Whether `throttle` has waited in vain for a commit, and none has followed."""
        return self.commit_index == self._stalled_index

    def is_backlogged(self, ns: str | None = None, *, is_single: bool = False) -> bool:
        """Return whether writes must `throttle`, because too much is unsaved or uncommitted."""
        size = self.versions.tail_bytes
        return (
            size > self._backlog_bytes
            and (size > self.options.stalled_backlog_bytes or not self.is_stalled)
        ) or self.schedule.delays(ns, is_single=is_single)

    async def throttle(self, ns: str | None = None, *, is_single: bool = False) -> None:
        """Wait while the uncommitted or the unsaved data exceeds its bound.

        The wait precedes each write unit, because the size of a request does not bound its entries:
        one `updateMany` or migration can rewrite a collection. A client's write names its
        collection; see `CheckpointSchedule.delays`.
        """
        self.record_cache.budget.update()  # unsaved records displace cached ones
        while self.is_backlogged(ns, is_single=is_single):
            if self.schedule.delays(ns, is_single=is_single):
                await self.schedule.caught_up()
            elif self.versions.tail_bytes > self.options.stalled_backlog_bytes:
                await self.committed(self.versions.tail[0].index)
            else:
                index = self.commit_index
                try:
                    async with asyncio.timeout(STALL_SECONDS):
                        await self.committed(self.versions.tail[0].index)
                except TimeoutError:
                    self._stalled_index = index

    async def committed(self, index: int, *, lone: bool = False) -> None:
        """Wait until the log is committed up to `index`.

        Args:
            lone: There is no concurrent writer, so group commit would gain nothing. A standalone
                or a set's only voter may then commit without yielding (decision 0008).

        Raises the fatal error if the disk fails first, or PrimarySteppedDown (189) if the entry is
        rolled back.
        """
        versions, writer = self.versions, self.writer
        if index <= versions.commit_index:
            return
        if lone:
            self.raft_log.commit_inline()
            if index <= versions.commit_index:
                return
        if writer.failure is not None:
            raise writer.failure.copy()
        waiter = self.state.waiters.add(index)
        try:
            await waiter
        finally:
            del waiter  # break the cycle future -> exception -> traceback -> frame

    def check_nothing_undone(self, since: int) -> None:
        """Raise OutOfDiskSpace (14031) if a standalone's `state.undone` is no longer `since`.

        A long command can outlast a full disk, and must not succeed without its earlier writes.
        """
        if self.state.undone != since:
            raise DiskFullError("the journal")

    def fail_disk(self, error: BaseException, subject: str) -> None:
        """Reject writes because `subject` could not be written to disk."""
        self.writer.fail(disk_failure(error, subject))

    # -- read views and history ------------------------------------------------------------------

    def view(self, time: Timestamp | None = None) -> ReadView:
        """Open a read view. The caller must close it.

        Args:
            time: A cluster time that has passed and up to which the log is committed. None selects
                the latest state, including uncommitted writes.

        Raises SnapshotTooOld (239) if `time` is older than the retained history.
        """
        if time is None:
            return self.versions.open_view(self.state.last_at)
        return self.versions.open_view(timestamp_to_int(time))

    def set_oplog_retention(self, size_bytes: int | None, retention_ms: int | None) -> None:
        """Change the oplog's size and minimum retention. None leaves a setting unchanged."""
        options = self.options
        self.options = replace(
            options,
            oplog_bytes=options.oplog_bytes if size_bytes is None else size_bytes,
            oplog_retention_ms=options.oplog_retention_ms if retention_ms is None else retention_ms,
        )
        self.journal.configure(self.options)

    def set_history_window(self, history_ms: int) -> None:
        """Change how long superseded versions are retained for reads at a past time."""
        self.options = replace(self.options, history_ms=history_ms)
        self.versions.history_ms = history_ms
        self.versions.collect()

    # -- checkpoints -----------------------------------------------------------------------------

    async def checkpoint(self) -> None:
        """Save the state as of the end of the log to the data files."""
        if self._keeps_files:
            return
        await self._save(partial(self.checkpointer.run, is_closing=self.is_closed))

    async def compact(self, c: Collection) -> None:
        """Rewrite a collection's data file, if the disk has room for that."""
        c.rewrite = True
        if self.keeps_membership and not self.world.disk.is_read_only:
            await self._save(partial(self.checkpointer.compact_saved, c))
        else:
            await self.checkpoint()

    async def _save(self, run: Callable[[], Awaitable[None]]) -> None:
        self.check_not_damaged()
        try:
            await run()
            self.totals.note_checkpoint()
            self.log.debug(1, 7100011, "Checkpoint completed", index=self.commit_index)
        except OSError as error:
            failure = disk_failure(error, "a checkpoint")
            if is_disk_full(error):  # the journal keeps the changes until one fits
                self.blocks.note_full_disk()
            else:
                self.writer.fail(failure)
            raise failure from error

    def check_not_damaged(self) -> None:
        """Raise the damage for which the engine has stopped. Its state is then not to be copied."""
        if isinstance(self.writer.failure, StorageDamagedError):
            raise self.writer.failure.copy()

    async def _checkpoint_in_background(self) -> None:
        try:
            await self.checkpoint()
        except MongoError as error:
            # A failure caused by a step-down is harmless: the next checkpoint saves the state.
            is_harmless = self.writer.failure is None and not isinstance(error, DiskFullError)
            log = self.log.info if is_harmless else self.log.error
            log(7100004, "Checkpoint failed", error=error.message)

    def stats(self) -> Document:
        """Return the metrics for `serverStatus`. Sizes are in bytes."""
        return {
            **statistics.sizes(self.totals, self.record_cache),
            "log": statistics.log(self.journal, self.versions, self.commit_index, self.writer.term),
            "checkpoint": {
                "index": Int64(self.checkpointer.position.index),
                "count": Int64(self.checkpointer.count),
                "unsavedLogBytes": Int64(self.schedule.log_bytes),
            },
            "sessions": len(self.sessions),
            "views": self.versions.view_count,
            "viewsExpired": Int64(self.versions.expired_views),
            "historyBytes": Int64(self.versions.kept_bytes),
        }


def _lock(world: World, dbpath: str) -> Callable[[], None]:
    """Lock a data directory. Raises DBPathInUse (98) if another process holds the lock."""
    try:
        return world.disk.lock(f"{dbpath}/{LOCK_NAME}")
    except BlockingIOError as error:
        raise in_use(dbpath) from error
