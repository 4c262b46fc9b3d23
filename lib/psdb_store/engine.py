"""The storage engine of one dbpath: log, records, indexes, checkpoints, behind one object.

The primary executes a write on the state at once (`unit`), the log makes it durable and the commit
index follows (`committed`). The parts have a job each, and each is there to be used directly:

- `state`: what the log has made, and how far it is applied and committed;
- `writer`: appends the entries that are made here, or says why it does not;
- `raft_log`: terms, entries of another leader, the commit index, truncation;
- `log_reader`: committed entries, for as long as they are kept;
- `checkpointer`: saves the state in the data files, which `startup` reads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import nullcontext
from typing import Any, Final

from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_store import catalog_changes, statistics
from psdb_store.catalog_changes import Change
from psdb_store.failures import disk_failure
from psdb_store.files.checkpoint import Checkpointer
from psdb_store.files.checkpoint_schedule import CheckpointSchedule
from psdb_store.files.durable import make_durable_dirs
from psdb_store.files.loading import warm_up
from psdb_store.indexes.builds import Progress
from psdb_store.indexes.index import Index
from psdb_store.log.entry import LogEntry
from psdb_store.log.log_reader import LogReader
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.raft_log import RaftLog
from psdb_store.options import StoreOptions
from psdb_store.records import record
from psdb_store.records.collection import Collection
from psdb_store.records.excerpts import Excerpts
from psdb_store.records.read_view import ReadView
from psdb_store.startup import Recovered, recover
from psdb_store.transactions.open import OpenTransactions
from psdb_store.write_unit import WriteUnit
from psdb_world import collector
from psdb_world.hybrid_clock import HybridClock, number_of
from psdb_world.ports import World

__all__ = ["Engine", "LogEntry", "StoreOptions", "ReadView", "WriteUnit"]

LOCK_NAME: Final = "psdb.lock"


class Engine:
    """One store. Made by `Engine.open`.

    Attributes:
        world, dbpath, options: As given.
        clock: The hybrid clock that stamps entries.
        member: Who this member is in its group, and what it promised.
        state, catalog, sessions, versions: What the log has made.
        journal: The log's files.
        cold: Records that are not in memory.
        writer, raft_log, log_reader, checkpointer, schedule: See above.
        catalog_lock: Held by the change of the catalog that is under way.
        transactions: Those that are open.

    """

    def __init__(
        self,
        world: World,
        dbpath: str,
        clock: HybridClock,
        options: StoreOptions,
        found: Recovered,
        release_lock: Callable[[], None],
    ) -> None:
        self.world = world
        self.log = world.log.bind(component="STORAGE")
        self.dbpath = dbpath
        self.clock = clock
        self.options = options
        self.member = found.member
        self.state = state = found.state
        self.catalog = state.catalog
        self.sessions = state.sessions
        self.versions = versions = state.versions
        self.cold = found.cold
        self.journal = journal = found.journal
        self.schedule = CheckpointSchedule(options, found.log_bytes)
        self.writer = LogWriter(world, clock, journal, state, self.schedule, found.member.term)
        self.raft_log = RaftLog(
            journal,
            state,
            self.writer,
            self.schedule,
            alone=options.alone,
            saved_format=found.saved_format,
            recovered_terms=found.terms,
        )
        self.log_reader = LogReader(journal, versions)
        self.checkpointer = Checkpointer(self, found.saved, found.next_file, found.session_file)
        journal.on_failure = self.writer.fail
        journal.commit = lambda: versions.commit_index
        self._changes = catalog_changes.Changes(self)
        self.catalog_lock = self._changes.lock
        self.transactions = OpenTransactions(self)
        self.catalog.on_name_left = self.transactions.name_left
        self._release_lock = release_lock
        self._warming: asyncio.Task[None] | None = None

    # -- life ------------------------------------------------------------------------------------

    @classmethod
    async def open(
        cls,
        world: World,
        dbpath: str,
        *,
        clock: HybridClock | None = None,
        options: StoreOptions | None = None,
    ) -> Engine:
        """Lock a dbpath, recover what is there, and be ready to read and write.

        Args:
            world: The ports.
            dbpath: An absolute path; created when it is not there.
            clock: The node's hybrid clock; None makes one.
            options: Settings; None takes the defaults.

        Raises:
            MongoError: 98 DBPathInUse, 12 for a newer format.
            StorageDamagedError: Something durable is damaged (301), with file and line.

        """
        clock, options = clock or HybridClock(world.clock), options or StoreOptions()
        make_durable_dirs(world.disk, dbpath)
        release = _lock(world, dbpath)
        try:
            with collector.paused():
                record.HOT.limit(min(record.CACHE_BYTES, options.cache_bytes // 8))
                Excerpts.bytes_max = options.cache_bytes // 8
                found = await recover(world, dbpath, clock, options)
                engine = cls(world, dbpath, clock, options, found, release)
                await engine._begin()
        except BaseException:
            release()
            raise
        return engine

    async def _begin(self) -> None:
        options = self.options
        if options.set_apart:
            collector.set_apart()
        if options.alone:  # elected by its own vote
            await self.member.advance(self.member.term + 1)
            await self.committed(self.raft_log.begin_term(self.member.term))
        if options.background:
            self.schedule.begin(self._checkpoint_in_background)
            warming = warm_up(self.world, self.cold, self.catalog, options.slice_documents)
            self._warming = asyncio.get_running_loop().create_task(warming)

    @property
    def is_closed(self) -> bool:
        """It was closed, or is being."""
        return self.writer.is_closed

    async def close(self, *, save: bool = True) -> None:
        """Save everything (or not), note the durable index, release the lock."""
        if self.is_closed:
            return
        self.writer.is_closed = True
        self.schedule.stop()
        if not save:
            await self.checkpointer.abandon()
        if self._warming is not None:
            self._warming.cancel()
        await self.schedule.finish()
        try:
            if save and self.writer.failure is None:
                await self.checkpoint()
        finally:
            await self.journal.close()
            self.cold.close()
            self._release_lock()

    # -- catalog -------------------------------------------------------------------------------

    def databases(self) -> list[str]:
        """Names of the databases that hold a collection or view, sorted."""
        return sorted(self.catalog.by_name)

    def collections(self, db: str) -> list[Collection]:
        """Return the collections and views of a database, sorted by name."""
        return [c for _, c in sorted(self.catalog.by_name.get(db, {}).items())]

    def collection(self, db: str, name: str) -> Collection | None:
        """Return a collection or view, None when there is none."""
        of_db = self.catalog.by_name.get(db)  # on the way of every command, several times
        return None if of_db is None else of_db.get(name)

    async def create_collection(
        self, db: str, name: str, options: Document, uuid: bytes | None = None, by: str = ""
    ) -> Collection:
        """Create a collection with its `_id_` index, or a view; 48 when the name is taken."""
        return await self._changes.create(db, name, options, uuid, by)

    # The names are taken when a change is asked for: it may have to wait, and they may change.

    def drop_collection(self, c: Collection, by: str = "") -> Change:
        """Drop a collection or view; 26 when it is gone, or renamed, before its turn."""
        return self._changes.drop(c, c.ns, by)

    def drop_database(
        self, db: str, known: Sequence[Collection] | None = None, by: str = ""
    ) -> Change:
        """Drop all of a database's collections in one entry, or those of them that are given."""
        return self._changes.drop_database(db, known, by)

    def rename_collection(
        self, c: Collection, to_db: str, to_name: str, drop_target: bool = False, by: str = ""
    ) -> Change:
        """Rename a collection; 48 when the target exists and `drop_target` is not set."""
        return self._changes.rename(c, c.ns, to_db, to_name, drop_target, by)

    def set_options(
        self, c: Collection, options: Document, asked: Document | None = None
    ) -> Coroutine[Any, Any, bool]:
        """Replace a collection's options (`collMod`); False when others came first."""
        return self._changes.set_options(c, c.ns, c.options, options, asked or {})

    def create_index(
        self,
        c: Collection,
        spec: Document,
        progress: Progress = None,
        waiting: catalog_changes.Waiting = nullcontext,
    ) -> Coroutine[Any, Any, Index]:
        """Build an index over a live collection; see `changes.Changes.create_index`."""
        return self._changes.create_index(c, c.ns, spec, progress, waiting)

    def drop_index(self, c: Collection, name: str) -> Change:
        """Drop an index by name; one that is being built is given up, and its builder told 276."""
        return self._changes.drop_index(c, c.ns, name)

    def rollback_index(self, c: Collection, index: Index) -> Change:
        """Drop an index for a command that failed, unless others were told that it is there."""
        return self._changes.rollback_index(c, index)

    def set_index_options(self, c: Collection, name: str, changed: Mapping[str, Any]) -> Change:
        """Change options of an index (`collMod`)."""
        return self._changes.set_index_options(c, c.ns, name, changed)

    def forget_sessions(self, lsids: list[SessionId]) -> Change:
        """Drop retryable-write records of expired sessions, on all members."""
        return self._changes.forget_sessions(lsids)

    # -- writing ---------------------------------------------------------------------------------

    @property
    def log_end(self) -> int:
        """Index of the last entry appended; replies wait for it to be committed."""
        return self.journal.end.index

    @property
    def commit_index(self) -> int:
        """Everything up to it is committed and will not be undone."""
        return self.versions.commit_index

    def unit(self, by: str = "", unsharded: Collection | None = None) -> WriteUnit:
        """Begin a write unit. No `await` may come before its `commit` or `abort`.

        Args:
            by: Who writes, for the log: a user's command by its name, or what `entry` names
                beside them; "" for what the server notes for itself.
            unsharded: A collection that the caller knows to have no shard key.

        Raises the final error after the disk failed, 10107 while not primary.
        """
        writer = self.writer
        if writer.refusal is not None:
            raise writer.refusal.copy()
        assert not writer.unit_open, "another write unit is open: was there an await within it?"
        writer.unit_open = True
        return WriteUnit(writer, self.clock.next(), by, unsharded)

    async def room(self) -> None:
        """Wait while too many bytes of the log are not committed; call before a large write."""
        while self.versions.tail_bytes > self.options.uncommitted_bytes:
            await self.committed(self.versions.tail[0].index)

    async def committed(self, index: int, *, lone: bool = False) -> None:
        """Return when the log is committed up to `index`.

        Args:
            index: Log index.
            lone: Nobody else is writing, so there is nothing to wait for and write together:
                a member that is `alone` may then sync on the loop's own thread (decision 0008).

        Raises the final error when the log failed first, 189 when the entry was undone.
        """
        versions, writer = self.versions, self.writer
        if index <= versions.commit_index:
            return
        if lone and self.options.alone and writer.failure is None:
            self.journal.flush_here()
            if index <= versions.commit_index:
                return
        if writer.failure is not None:
            raise writer.failure.copy()
        waiter = self.state.waiters.add(index)
        try:
            await waiter
        finally:
            del waiter  # it keeps its error, whose traceback refers to this frame

    def fail_disk(self, error: BaseException, what: str) -> None:
        """Take note that something the member relies on could not be written."""
        self.writer.fail(disk_failure(error, what))

    # -- the past --------------------------------------------------------------------------------

    def view(self, time: Timestamp | None = None) -> ReadView:
        """Open a view; close it after use.

        Args:
            time: A cluster time that has come, and all up to it is committed. None shows the latest
                state, committed or not.

        Raises MongoError 239 when history does not go back that far.
        """
        if time is None:
            return self.versions.open_view(self.state.last_at)
        return self.versions.open_view(number_of(time))

    def keep_log(self, size_bytes: int | None, retention_ms: int | None) -> None:
        """Change how much of the log is kept for readers; None leaves a setting as it is."""
        options = self.options
        self.options = replace(
            options,
            oplog_bytes=options.oplog_bytes if size_bytes is None else size_bytes,
            oplog_retention_ms=options.oplog_retention_ms if retention_ms is None else retention_ms,
        )
        self.journal.configure(self.options)

    def keep_history(self, history_ms: int) -> None:
        """Change for how long what is superseded from now on is kept for views at a past time."""
        self.options = replace(self.options, history_ms=history_ms)
        self.versions.history_ms = history_ms
        self.versions.collect()

    # -- checkpoints -----------------------------------------------------------------------------

    async def checkpoint(self) -> None:
        """Save everything up to the log's end in the data files."""
        try:
            await self.checkpointer.run()
            self.transactions.forget_old_names()
            self.log.debug(1, 7100011, "A checkpoint is done", index=self.commit_index)
        except OSError as error:
            failure = disk_failure(error, "a checkpoint")
            self.writer.fail(failure)
            raise failure from error

    async def _checkpoint_in_background(self) -> None:
        try:
            await self.checkpoint()
        except MongoError as error:
            # One during which the member stepped down is nothing: the next saves what became of it.
            say = self.log.info if self.writer.failure is None else self.log.error
            say(7100004, "A checkpoint failed", error=error.message)

    def stats(self) -> Document:
        """Figures for `serverStatus` and tests; sizes in bytes."""
        return statistics.of_engine(self)


def _lock(world: World, dbpath: str) -> Callable[[], None]:
    """Lock a dbpath for this process; 98 when another has it."""
    try:
        return world.disk.lock(f"{dbpath}/{LOCK_NAME}")
    except BlockingIOError as error:
        raise MongoError(
            Code.DB_PATH_IN_USE,
            f"Unable to lock the lock file: {dbpath}/{LOCK_NAME} ({error.strerror}). "
            f"Another instance is already running on the {dbpath} directory",
        ) from error
