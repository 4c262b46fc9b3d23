"""Checkpoints: append the dirty records to the data files, then replace the manifest.

1. In one event loop iteration, capture the end of the log, the catalog, and the dirty sets of the
   collections and sessions. Later writes go to new dirty sets. Claim the files (see `claims`).
2. Append the changes to each collection's data file and to the session file, and `fdatasync`. Fsync
   the parent directories of new files and directories. If the disk is full, take all of this back.
3. Compact the files that have too much garbage or whose collection was renamed. Save the changed
   pages and the root of each paged collection. This step is skipped as far as space is short.
4. Wait until the captured log position is committed.
5. Replace the manifest: write a temporary file, `fdatasync`, rename, fsync the directory.
6. Only now append the blocks of the saved records and make those evictable (see `record_cache`).
   Remove the files that the new manifest no longer lists, the claim, and the old log segments.

The old manifest and the bytes it covers are untouched before step 5, so an interrupted checkpoint
leaves the previous one intact. Step 1 has no cost per record, because a dirty set holds immutable
values: the JSON of an insert, or the new version of an update.
"""

from __future__ import annotations

import asyncio
import posixpath
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from itertools import accumulate, compress, islice
from operator import not_
from typing import Any

from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.extjson import document_line
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import hosted_for_all, pausable, yield_point
from psdb_store.blocks.line_scan import verify_file
from psdb_store.blocks.upkeep import BlockUpkeep
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.errors import StorageDamagedError, is_disk_full
from psdb_store.files import compaction, session_file
from psdb_store.files.checkpoint_schedule import CheckpointSchedule
from psdb_store.files.claims import Claim, Claims
from psdb_store.files.data_file import THREAD, deletion_line, header_line, record_line, record_lines
from psdb_store.files.derived import DerivedFileError
from psdb_store.files.directory_names import directory_name
from psdb_store.files.durable import replace_file
from psdb_store.files.file_writer import PIECE_BYTES, FileWriter, file_fields
from psdb_store.files.free_space import check_room, has_room
from psdb_store.files.line_reader import entries_of
from psdb_store.files.manifest import NAME, document_fragment, line_of, manifest_line, read_manifest
from psdb_store.files.obsolete import ObsoleteFiles
from psdb_store.log.log_reader import LogReader
from psdb_store.log.raft_log import RaftLog
from psdb_store.log.segments import Position
from psdb_store.options import StoreOptions
from psdb_store.pages.roots import Root
from psdb_store.pages.tables import PagedRecords
from psdb_store.records.catalog import collection_fields
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.sessions import SessionRecord
from psdb_store.startup import Recovered
from psdb_store.state_machine import StateMachine
from psdb_world.log import Logger

type Unsaved = dict[int, Record | bytes | None]


class _CapturedCollection(Struct):
    """One collection as it was when the checkpoint began.

    Attributes:
        appended_at: The offset of the lines of `unsaved`, unless a compaction has moved them.
    """

    c: Collection
    ns: str
    uuid: bytes
    directory: str
    unsaved: Unsaved
    saved_rid: int
    fields: dict[str, Any]
    root: Root | None
    appended_at: int | None = None


class _Capture(Struct):
    """The state that a checkpoint saves."""

    position: Position
    time: Timestamp
    collections: list[_CapturedCollection]
    sessions: dict[SessionId, SessionRecord]
    changed_sessions: list[SessionId]
    discarded: list[str]
    membership: tuple[int, Document] | None
    entries: int
    undone: int
    prepared: list[dict[str, Any]]


class Checkpointer:
    """Runs the checkpoints of an engine, one at a time.

    Attributes:
        position: Log position of the manifest on disk.
        count: Number of checkpoints since startup.
        is_held: Checkpoints do nothing, except the last before the engine closes.
    """

    def __init__(
        self,
        blocks: BlockUpkeep,
        options: StoreOptions,
        recovered: Recovered,
        schedule: CheckpointSchedule,
        raft_log: RaftLog,
        log_reader: LogReader,
        committed: Callable[[int], Awaitable[None]],
        log: Logger,
    ) -> None:
        self._log, self._pager = log, recovered.pager
        self._blocks, space = blocks, blocks.space
        self._space, self._disk, self._dbpath = space, space.disk, space.dbpath
        self._options, self._damage = options, space.record_cache.damage
        self._state, self._member = recovered.state, recovered.member
        self._schedule = schedule
        self._raft_log = raft_log
        self._log_reader = log_reader
        self._committed = committed
        self.position = recovered.saved
        self._saved_indexes = recovered.saved_indexes
        self.count = 0
        self.is_held = False
        self._next_file = recovered.next_file
        self._session_file = recovered.session_file
        self._lock = asyncio.Lock()
        self._abandoned = False
        self.obsolete = ObsoleteFiles(space, schedule.start)
        self._deferred: list[str] = []  # obsolete once the manifest is replaced
        self.claims = Claims(self._disk, self._dbpath)

    @property
    def fixed_bytes(self) -> int:
        """Estimated memory that cannot be evicted: unsaved records, tables and outlines."""
        schedule = self._schedule
        return schedule.unsaved_bytes + schedule.saving_bytes + self._pager.fixed_bytes

    async def run(self, *, is_closing: bool = False) -> None:
        """Save the state as of the end of the log; return once the manifest is durable.

        Raises MongoError if the disk fails or that log position will not be committed.
        """
        catalog, pager = self._state.catalog, self._pager
        async with self._lock, self._blocks.lock:
            if self.is_held and not is_closing:
                return
            try:
                await self._run(is_closing=is_closing)
            except OSError as error:
                if not (is_disk_full(error) and await self._blocks.remove_all()):
                    raise
                await self._run(is_closing=is_closing)  # before the journal takes their space
            if pager.to_page(catalog.all(), is_closing=is_closing):  # they now have a data file
                await self._run(is_closing=is_closing)
            pager.measure(catalog.all())
            COLUMN_BUDGET.measure()

    async def compact_saved(self, c: Collection) -> None:
        """Compact a collection's file, and keep the manifest at its position in the log.

        The pages in memory are newer than that position, so the next startup rebuilds them.
        """
        disk, dbpath = self._disk, self._dbpath
        async with self._lock, self._blocks.lock:
            if self.is_held or (data := c.data) is None or c.dropped:
                return
            manifest = await disk.submit(THREAD, lambda: read_manifest(disk, dbpath))
            (row,) = [
                row
                for row in manifest["collections"]
                if any(file["path"] == data.path for file in row["files"])
            ]
            directory, uuid = posixpath.dirname(data.path), bytes.fromhex(row["uuid"])
            claim = Claim([data.path], {directory: self._next_file})
            await disk.submit(THREAD, lambda: self.claims.add(self, claim))
            await self._compact(_CapturedCollection(c, row["ns"], uuid, directory, {}, 0, {}, None))
            row["files"], manifest["nextFile"] = [file_fields(data)], self._next_file
            line = line_of(manifest)
            await disk.submit(THREAD, lambda: replace_file(disk, f"{dbpath}/{NAME}", line))
            self.obsolete.waiting += self._deferred
            self._deferred = []
            await self._remove_files()

    async def hold(self) -> None:
        """Set `is_held`, and wait for a running checkpoint and for a write of blocks."""
        self.is_held = True
        async with self._lock, self._blocks.lock:
            pass

    async def _run(self, *, is_closing: bool) -> None:
        catalog, pager = self._state.catalog, self._pager
        self._check_not_abandoned()
        paged = pager.to_page(catalog.all(), is_closing=is_closing)
        for c in paged:
            if not c.dropped:
                pager.page_out(c)
            await yield_point()
        await pager.settle(catalog.all(), is_closing=is_closing)
        await self._catalog_committed()
        rewrites = any(c.rewrite for c in catalog.all())
        is_saved = not paged and not rewrites and pager.has_saved(catalog.all())
        indexes = catalog.index_digest  # they can change without a log entry
        is_saved = is_saved and indexes == self._saved_indexes
        if self._state.applier.applied == self.position and is_saved:
            await self._record_position()
            if self.obsolete.waiting or self._log_reader.has_surplus:
                await self._remove_obsolete({bytes(c.uuid) for c in catalog.all()})
            return
        capture = self._capture()
        try:
            await self._save(capture)
        except BaseException:
            _mark_dirty_again(capture, self._state)
            self._schedule.note_failure()
            raise
        self._schedule.saving_bytes = 0
        self.position, self._saved_indexes = capture.position, indexes
        self.count += 1
        await self._record_position()
        for captured in capture.collections:
            await self._blocks.extend(captured.c, captured.unsaved, captured.appended_at)
            await self._make_evictable(captured.c, captured.unsaved)
        self.obsolete.waiting += self._deferred + capture.discarded
        self._deferred = []
        await self._remove_obsolete({one.uuid for one in capture.collections})

    async def _record_position(self) -> None:
        try:
            await self._member.record(self.position.index)
        except OSError as error:
            if not is_disk_full(error):  # otherwise the removal of obsolete files matters more
                raise

    async def abandon(self) -> None:
        """Prevent further manifest writes, and wait until any running checkpoint has stopped.

        Used when the engine closes without saving. A snapshot may then be installed in the same
        directory, and a running checkpoint would overwrite its manifest with the old state.
        """
        self._abandoned = True
        state = self._state
        state.waiters.interrupt(state.versions.commit_index, _abandoned())
        async with self._lock:
            pass

    def _check_not_abandoned(self) -> None:
        if self._abandoned:
            raise _abandoned()

    async def _catalog_committed(self) -> None:
        """Wait until every appended catalog entry is committed, and therefore applied."""
        state = self._state
        while state.catalog_index > state.versions.commit_index:
            await self._committed(state.catalog_index)

    def digest_of(self, c: Collection) -> str | None:
        """Return the digest of a collection's data file if the file holds exactly its records."""
        if c.data is None or c.dirty or self._lock.locked():
            return None
        return c.data.hexdigest

    async def verify(self, c: Collection) -> None:
        """Verify a collection's data file. Raises DataCorruptionDetected (301) if it is corrupt."""
        async with self._lock:
            if c.data is not None:
                await verify_file(self._space, c.data)

    def _capture(self) -> _Capture:
        state = self._state
        captured: list[_CapturedCollection] = []
        for c in state.catalog.all():
            unsaved, c.dirty = c.dirty, {}
            if c.data is not None:
                c.data.cached_file.superseded_bytes = 0
            saved_rid, c.saved_rid = c.saved_rid, c.next_rid - 1
            directory = f"data/{directory_name(c.db)}/{directory_name(c.name)}"
            fields = collection_fields(c, document_fragment)
            uuid, root = bytes(c.uuid), self._pager.capture(c)
            captured.append(
                _CapturedCollection(c, c.ns, uuid, directory, unsaved, saved_rid, fields, root)
            )
        discarded = state.catalog.discarded
        state.catalog.discarded = []
        self._schedule.note_capture()
        position = state.applier.applied
        return _Capture(
            position, state.last_time, captured,
            state.sessions.snapshot(), state.sessions.take_unsaved(), discarded,
            state.membership_at(position.index), self._raft_log.log_format(), state.undone,
            state.prepared.rows(),
        )  # fmt: skip

    async def _save(self, capture: _Capture) -> None:
        """Write the data files and the manifest."""
        await self._claim(capture)
        await self._append_all(capture)
        for captured in capture.collections:
            await self._compact(captured)
            data = captured.c.data
            captured.fields["files"] = [] if data is None else [file_fields(data)]
            if captured.root is not None and not captured.c.dropped:
                await self._pager.save(captured.c, captured.root, captured.fields)
        self._check_no_rollback(capture)
        await self._committed(capture.position.index)  # its hash is then known, too
        self._check_no_rollback(capture)
        line = manifest_line(
            capture.position,
            capture.time,
            self._next_file,
            [captured.fields for captured in capture.collections],
            self._session_file.fields,
            capture.membership,
            self._raft_log.terms_to(capture.position.index),
            capture.entries,
            capture.prepared,
        )
        path = f"{self._dbpath}/{NAME}"
        await self._disk.submit(THREAD, lambda: replace_file(self._disk, path, line))

    async def _claim(self, capture: _Capture) -> None:
        """Claim the files that the checkpoint may extend, create or make obsolete."""
        files = [one.c.data.path for one in capture.collections if one.c.data is not None]
        files += [file["path"] for file in self._session_file.fields]
        directories = [session_file.DIRECTORY, *(one.directory for one in capture.collections)]
        claim = Claim(files + capture.discarded, dict.fromkeys(directories, self._next_file))
        await self._disk.submit(THREAD, lambda: self.claims.add(self, claim))

    def _check_no_rollback(self, capture: _Capture) -> None:
        """Raise InterruptedDueToReplStateChange (11602) after a rollback during the checkpoint.

        The captured log index may then belong to a different entry.
        """
        self._check_not_abandoned()
        if self._state.undone != capture.undone:
            raise MongoError(
                Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
                "the checkpoint contains writes that were rolled back",
            )

    # -- appending -------------------------------------------------------------------------------

    async def _append_all(self, capture: _Capture) -> None:
        """Append the dirty records and sessions, or nothing if the disk is too full for them."""
        self._check_room(capture)
        writers: list[tuple[Collection, FileWriter]] = []
        try:
            for captured in capture.collections:
                if captured.unsaved:
                    c, number = captured.c, self.next_file_number
                    writers.append((c, FileWriter(self._space, c.data, captured.directory, number)))
                    await self._append(captured, writers[-1][1])
            replaced = await self._session_file.save(
                self._space,
                self._options,
                capture.changed_sessions,
                capture.sessions,
                self.next_file_number,
            )
        except OSError as error:
            for c, writer in writers if is_disk_full(error) else ():
                if writer.is_new:
                    c.data = None
                await writer.abandon()
            raise
        self._deferred += [] if replaced is None else [replaced]

    def _check_room(self, capture: _Capture) -> None:
        """Refuse a checkpoint that would only fill the disk and fail, taking writes with it."""
        disk, dbpath = self._disk, self._dbpath
        if not has_room(disk, dbpath, self._schedule.saving_bytes):
            changes = (one for captured in capture.collections for one in captured.unsaved.values())
            size = sum(len(one if isinstance(one, bytes) else one.raw) for one in changes if one)
            check_room(disk, dbpath, size, is_optional=False)

    async def _append(self, captured: _CapturedCollection, writer: FileWriter) -> None:
        """Append a collection's dirty records to its data file and make them durable."""
        c, data = captured.c, writer.data
        if writer.is_new:
            await writer.add(header_line(captured.ns, captured.uuid), 0)
        else:
            await writer.begin()
        c.reorder(captured.unsaved)
        captured.appended_at = data.size
        rows, start = iter(captured.unsaved.items()), data.size
        while batch := list(islice(rows, self._options.slice_documents)):
            saved = [rid for rid, _ in batch if rid <= captured.saved_rid]
            if saved and not data.is_damaged:
                with self._reading(c):
                    data.garbage_bytes += await compaction.line_bytes(
                        self._space, data, saved, start
                    )
            await hosted_for_all(_append_slice(writer, batch, captured.saved_rid))
            await yield_point()
        await writer.finish()
        if c.data is None and c.dropped:
            data.cached_file.drop()
            self._state.catalog.discarded.append(data.path)
        c.data = data

    @contextmanager
    def _reading(self, c: Collection) -> Iterator[None]:
        """End a block whose data file is damaged or dropped, without failing the checkpoint."""
        try:
            yield
        except StorageDamagedError as error:
            self._damage.report(error.path, error)
        except MongoError:
            if not c.dropped:
                raise

    def next_file_number(self) -> int:
        """Allocate the number of a new data file."""
        number = self._next_file
        self._next_file += 1
        return number

    async def _compact(self, captured: _CapturedCollection) -> None:
        """Rewrite a file that is mostly garbage or misplaced, if the disk has room to spare."""
        c, data = captured.c, captured.c.data
        rewrite, c.rewrite = c.rewrite, False
        if data is None or (data.is_damaged and not rewrite):
            return
        misplaced = posixpath.dirname(data.path) != captured.directory
        is_due = compaction.is_due(
            data.garbage_bytes, data.size, self._options.compact_garbage_bytes
        )
        if not (misplaced or rewrite or is_due):
            return
        await self._blocks.make_room(data.size - data.garbage_bytes)
        number, directory = self.next_file_number, None
        writer = FileWriter(self._space, None, captured.directory, number, is_optional=True)
        try:
            check_room(self._disk, self._dbpath, data.size - data.garbage_bytes)
            with self._reading(c):
                await writer.add(header_line(captured.ns, captured.uuid), 0)
                blocks = self._blocks.writer_for_copy(c, writer.data)
                copied = await compaction.copy_live(self._space, data, writer, blocks)
                await writer.finish()
                directory = copied
        except (OSError, DerivedFileError) as error:
            if isinstance(error, OSError) and not is_disk_full(error):
                raise
            self._log.warning(7100016, "Cannot compact a data file", ns=c.ns, error=str(error))
        if directory is None or c.dropped:  # a drop has discarded the old file
            await writer.abandon()
            return
        captured.appended_at = None
        self._deferred.append(data.path)
        data.cached_file.move(writer.data.cached_file, directory)
        data.path, data.size, data.garbage_bytes = writer.data.path, writer.data.size, 0
        data.lines, data.digest = writer.data.lines, writer.data.digest

    async def _make_evictable(self, c: Collection, saved: Unsaved) -> None:
        """Make the saved records evictable, except those modified since the checkpoint began."""
        if not saved:
            return
        rids = iter(saved)
        while (batch := list(islice(rids, self._options.slice_documents))) and not c.dropped:
            assert c.data is not None
            batch = [rid for rid in batch if rid not in c.dirty]
            records = c.records
            if type(records) is PagedRecords:
                records.gone.difference_update(batch)
                records = records.loaded
            found = filter(None, map(records.get, batch))
            c.data.cached_file.make_evictable([one for one in found if one.cached_file is None])
            await yield_point()
        c.reorder(())

    # -- removing --------------------------------------------------------------------------------

    async def _remove_obsolete(self, uuids: set[bytes]) -> None:
        """Remove what neither a pin nor the manifest, whose collections are `uuids`, needs."""
        await self._remove_files()
        await self._blocks.remove_unused(self.obsolete.pinned)
        await self._pager.remove_unused(self._state.catalog.all(), uuids, self.obsolete.pinned)
        await self._log_reader.trim(self.position.index)

    async def _remove_files(self) -> None:
        await self.obsolete.remove()
        remaining = self.obsolete.waiting + self._deferred + self._state.catalog.discarded
        await self._disk.submit(THREAD, lambda: self.claims.release(self, keeping=remaining))


def _abandoned() -> MongoError:
    return MongoError(
        Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, "the store was closed before it was saved"
    )


@pausable
async def _append_slice(
    writer: FileWriter, rows: list[tuple[int, Record | bytes | None]], saved_rid: int
) -> None:
    """Write the lines of some dirty records, in pieces of bounded size."""
    texts = [text for _, text in rows if type(text) is bytes]
    if len(texts) == len(rows):
        ends, start = list(accumulate(map(len, texts))), 0
        while start < len(rows):
            piece = slice(start, start := bisect_right(ends, ends[start] + PIECE_BYTES))
            rids = [rid for rid, _ in rows[piece]]
            await _append_text(writer, rids, *record_lines(rids, texts[piece], writer.position))
        return
    rids, lines, size = [], [], 0
    for rid, unsaved in rows:
        if line := _line(rid, unsaved, saved_rid):
            rids.append(rid)
            lines.append(line)
            if (size := size + len(line)) > PIECE_BYTES:
                await _append_lines(writer, rids, lines)
                rids, lines, size = [], [], 0
    if lines:
        await _append_lines(writer, rids, lines)


async def _append_lines(writer: FileWriter, rids: list[int], lines: list[bytes]) -> None:
    if 0 in (entries := entries_of(lines, writer.position)):  # deletions
        writer.data.garbage_bytes += sum(map(len, compress(lines, map(not_, entries))))
    await _append_text(writer, rids, b"".join(lines), entries)


async def _append_text(
    writer: FileWriter, rids: list[int], text: bytes, entries: list[int]
) -> None:
    # Overwriting old entries is safe: the versions they point to were superseded, so they are in
    # memory.
    writer.data.unwritten.append((rids, entries))
    writer.data.cached_file.note_lines(rids, entries)
    await writer.add(text, len(rids))


@pausable
def _line(rid: int, unsaved: Record | bytes | None, saved_rid: int) -> bytes:
    """Return the line for a dirty record; b"" if it was deleted before it was ever saved."""
    if unsaved is None:
        return deletion_line(rid) if rid <= saved_rid else b""
    if type(unsaved) is bytes:
        return record_line(rid, unsaved)
    assert type(unsaved) is Record
    return record_line(rid, document_line(unsaved.raw, unsaved.peek()))


def _mark_dirty_again(capture: _Capture, state: StateMachine) -> None:
    """Mark the captured records as dirty again after a failed checkpoint.

    `saved_rid` is not restored, because some of their lines may already be in the file.
    """
    for captured in capture.collections:
        c = captured.c
        for rid in () if c.dropped else captured.unsaved:
            if rid not in c.dirty:
                c.dirty[rid] = c.records.get(rid)
    state.sessions.mark_unsaved(capture.changed_sessions)
    state.catalog.discarded = capture.discarded + state.catalog.discarded
