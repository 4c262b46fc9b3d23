"""The write-ahead log on disk: group commit, segment rotation, truncation and retention.

Entries appended in one event loop iteration, or while a write is in flight, form one batch with one
write and one `fdatasync`. A batch starts with a marker line that records the last durable index.
After a failed write or sync the journal accepts nothing more, and all waiters get the error. Only a
write that lacked space can be taken back, by `rewind` and `resume`.

During a stream of small writes the last segment is preallocated with spaces, so that a sync need
not update the file size (decision 0008). This padding is durably truncated when the journal has
been idle for a while and before a new segment starts. Crash recovery treats it as a torn tail.
"""

from __future__ import annotations

import asyncio
import math
from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import accumulate
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.offset_index import OffsetIndex
from psdb_store.errors import disk_failure, is_disk_full, newer_format
from psdb_store.files.durable import replace_file
from psdb_store.log.hard_state import HardState
from psdb_store.log.lines import has_valid_checksum, line_hash, seal_parts
from psdb_store.log.sealing import HASH_THREAD, LINK, SealingQueue, Unsealed
from psdb_store.log.segment_reader import SegmentReader
from psdb_store.log.segments import (
    FORMAT,
    NAME,
    Position,
    Segment,
    entry_format,
    entry_index,
    entry_previous,
    entry_term,
    header_line,
    marker_line,
    segment_name,
)
from psdb_store.options import StoreOptions
from psdb_world.ports import DiskFile, World

THREAD: Final = "journal"
_BULK_BYTES: Final = 16 * 1024
"""A batch this large is written on the journal thread.

More usually follows, and the event loop can prepare it in the meantime.
"""
_INLINE_BYTES_MAX: Final = 1024 * 1024
"""A larger entry is always written on the journal thread."""
_WRITES_WITHOUT_WAIT: Final = 7
"""After a write has waited for a group commit in vain, this many writes skip the wait."""
_WRITES_PER_PAD: Final = 8
"""Preallocate only if the padding holds at least this many writes."""
_PADDED_IDLE_PERIODS: Final = 20
"""The padding outlasts this many idle periods, because clients often write in bursts."""


class Journal:
    """The segment files of the log. Created by `recovery.open_journal`.

    Attributes:
        end: Position of the last appended entry, durable or not.
        unsealed: The entries at the end of the log that have no line yet.
        durable: Position of the last durable entry.
        failure: The error, if a write has failed.
        on_durable: Called after each write, once `durable` is updated.
        on_failure: Called when a write fails.
        is_sole_copy: No other member could take over if this disk hangs, so a fast disk may be
            written from the event loop thread (decision 0008).
        is_being_copied: Any prefix of the files must be a valid log beside any version of
            `member.json`. No padding is overwritten, and that file does not require new segments.
        had_single_writer: The latest result of `is_single_writer`.
        free_space: Removes optional files on the journal thread; returns whether there were any.
        commit: Returns the commit index, for marker lines.
    """

    def __init__(
        self,
        world: World,
        directory: str,
        options: StoreOptions,
        segments: list[Segment],
        file: DiskFile,
        end: Position,
        member: HardState,
    ) -> None:
        self._member = member
        self._disk = world.disk
        self._clock = world.clock
        self.directory = directory
        self.configure(options)
        self.segments = segments
        self._file = file
        self._reader = SegmentReader(world.disk, directory, segments, options.block_bytes)
        self.end = end
        self.durable = end
        self.failure: MongoError | None = None
        self.on_durable: Callable[[], None] = _noop
        self.on_failure: Callable[[MongoError], None] = _ignore
        self.commit: Callable[[], int] = lambda: 0
        self.free_space: Callable[[], bool] = lambda: False
        self._sealing = SealingQueue(world, self._enqueue, self._fail)
        self.unsealed = self._sealing.entries
        self._verified = b"", ""  # a line with a valid checksum, and its hash
        self._pending: list[bytes] = []
        self._pending_first = 0
        self._is_held = self.is_being_copied = self.had_single_writer = False
        self._ending: Segment | None = None  # a segment that takes no further batch
        self._last_writer = self._writes_without_wait = 0
        self.is_sole_copy = options.alone
        self._scheduled = False
        self._writing: asyncio.Future[DiskFile] | None = None
        self._write_done = asyncio.Event()
        self._before_write = segments[-1], 0, 0  # a segment, and its size and format
        self._marked_index = -1  # the durable index in the last marker line
        self._idle_timer: asyncio.TimerHandle | None = None
        self._writes = 0
        self._busy_since = 0  # the value of `_writes` when last idle
        self._padded = 0  # the offset at which the last segment's padding ends
        self._recent: deque[bytes] = deque()  # the most recent lines, up to `sealed`
        self._recent_bytes = 0

    def configure(self, options: StoreOptions) -> None:
        self.options = options
        self._segment_bytes = options.segment_limit_bytes

    # -- appending -----------------------------------------------------------------------------

    def append(self, term: int, fields: list[bytes]) -> bytes:
        """Append the entry with index `end.index + 1`; return its line without the newline.

        `fields` is the text from `"index":` up to, but excluding, `previous`, in parts.
        """
        if self.failure is not None:
            raise self.failure.copy()
        bare = seal_parts([*fields, LINK % self.end.hash.encode()])
        self.end = end = Position(self.end.index + 1, term, line_hash(bare))
        self._enqueue(end, bare)
        return bare

    def append_unsealed(
        self, term: int, fields: list[bytes], on_sealed: Callable[[bytes], None]
    ) -> None:
        """Like `append`, but pass the line to `on_sealed` later. Required while any is unsealed."""
        if self.failure is not None:
            raise self.failure.copy()
        before, self.end = self.end, Position(self.end.index + 1, term, "")
        self._sealing.add(Unsealed(before, self.end, fields, on_sealed))

    @property
    def sealed(self) -> Position:
        """Position of the last entry that has a line."""
        return self.unsealed[0].before if self.unsealed else self.end

    def discard_unsealed(self) -> None:
        """Remove the unsealed entries. The caller has undone their effects."""
        self._sealing.cancel()
        self.end = self.sealed
        self.unsealed.clear()

    async def verify(self, bare: bytes) -> None:
        """Checksum and hash a long line on a thread, so that `receive` need not."""
        if await self._disk.submit(HASH_THREAD, partial(has_valid_checksum, bare)):
            self._verified = bare, await self._disk.submit(HASH_THREAD, partial(line_hash, bare))

    def receive(self, bare: bytes) -> None:
        """Append a line, without its newline, that was replicated from another member.

        Raises OperationFailed (96) if it is corrupt or does not continue this log, or
        UnsupportedFormat (12) if it is in a newer format.
        """
        if self.failure is not None:
            raise self.failure.copy()
        index = self.end.index + 1
        (verified, digest), self._verified = self._verified, (b"", "")
        is_verified = verified is bare and bool(digest)
        if not (is_verified or has_valid_checksum(bare)) or entry_index(bare) != index:
            raise MongoError(Code.OPERATION_FAILED, f"the line of entry {index} is invalid")
        if entry_previous(bare) != self.end.hash:
            raise MongoError(Code.OPERATION_FAILED, f"entry {index} breaks the hash chain")
        if entry_format(bare) > FORMAT:
            raise newer_format(f"log entry {index}", entry_format(bare), FORMAT)
        self.end = Position(index, entry_term(bare), digest if is_verified else line_hash(bare))
        self._enqueue(self.end, bare)

    def _enqueue(self, position: Position, bare: bytes) -> None:
        if not self._pending:
            self._pending_first = position.index
        self._pending.append(bare)
        if not self._is_held:
            self._schedule()
        self._recent.append(bare)
        self._recent_bytes += len(bare)
        while self._recent_bytes > self.options.recent_bytes:
            if len(self._recent) == 1 and len(bare) > _INLINE_BYTES_MAX:
                break  # followers are about to need it, and reading it back would copy it twice
            self._recent_bytes -= len(self._recent.popleft())

    def is_single_writer(self, writer: int) -> bool:
        """Register the next writer; return whether waiting for a group commit is pointless.

        That is the case if the same writer also wrote last, and for a few writes after a wait that
        no other writer joined.
        """
        before, self._last_writer = self._last_writer, writer
        self.had_single_writer = before == writer or not self._disk.durable
        if not self.had_single_writer:
            self._writes_without_wait -= 1
            self.had_single_writer = self._writes_without_wait >= 0
        return self.had_single_writer

    def hold(self, writer: int) -> None:
        """Defer flushing until `release`, which must be called in the same loop iteration."""
        self._is_held = True
        self.is_single_writer(writer)

    def release(self) -> bool:
        """End a `hold`, and flush the pending entries or schedule their flush.

        Return whether the holder was the single writer.
        """
        self._is_held = False
        if self._pending and self.had_single_writer and self.is_sole_copy:
            self.flush_inline()
        if self._pending:
            self._schedule()
        return self.had_single_writer

    def _schedule(self) -> None:
        if not self._scheduled and self._writing is None:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._group_commit)

    def _group_commit(self) -> None:
        self._writes_without_wait = _WRITES_WITHOUT_WAIT if len(self._pending) == 1 else 0
        if self.is_sole_copy and sum(map(len, self._pending)) < _BULK_BYTES:
            self.flush_inline()
        self._flush()

    def _flush(self) -> None:
        self._scheduled = False
        if self._pending and self.failure is None and self._writing is None:
            lines, first, end = self._take_pending()
            self._write(self._prepare(lines, first), end)

    def _take_pending(self) -> tuple[list[bytes], int, Position]:
        """Return the next batch: its lines, the first index and the last position.

        The batch is everything pending, except that it ends before an entry in a newer format,
        which must start a new segment.
        """
        lines, self._pending = self._pending, []
        first, end = self._pending_first, self.sealed if self.unsealed else self.end
        known = self.segments[-1].format
        if known < FORMAT and entry_format(lines[0]) <= known:
            for at, line in enumerate(lines):
                if entry_format(line) > known:
                    lines, self._pending = lines[:at], lines[at:]
                    self._pending_first = first + at
                    last = lines[-1]
                    end = Position(entry_index(last), entry_term(last), line_hash(last))
                    break
        return lines, first, end

    def flush_inline(self) -> None:
        """Write the pending entries without yielding, if that is known to be fast."""
        if self._pending and self._writing is None and self._disk.is_fast(THREAD):
            if len(self._pending[-1]) > _INLINE_BYTES_MAX:
                return
            lines, first, end = self._take_pending()
            work = self._prepare(lines, first)
            try:
                outcome = self._disk.run_inline(THREAD, partial(self._with_space, work))
            except OSError as error:
                self._fail_write(error)
                return
            if isinstance(outcome, asyncio.Future):
                self._await_write(outcome, end)
            else:
                self._file = outcome
                self._advance_durable(end)

    def _write_marker(self, *, unpad: bool) -> None:
        """Write a marker line without entries, and with `unpad`, truncate the padding."""
        segment = self.segments[-1]
        self._before_write = segment, segment.size, segment.format
        data, cut = self._lay_out(segment, [], 0), 0
        self._busy_since = self._writes
        if unpad and self._padded:
            cut, self._padded = segment.size, 0
        self._write(partial(_append_synced, self._file, data, cut=cut), self.durable)

    def _write(self, work: Callable[[], DiskFile], end: Position) -> None:
        """Send a write to the journal thread. It makes the log durable up to `end`."""
        self._await_write(
            asyncio.ensure_future(self._disk.submit(THREAD, partial(self._with_space, work))), end
        )

    def _with_space(self, work: Callable[[], DiskFile]) -> DiskFile:
        """Run a write. If the disk is full, repeat it with the space of the optional files."""
        try:
            return work()
        except OSError as error:
            segment, size, format_ = self._before_write
            is_renewed = segment.format != format_  # its file is then closed
            if is_renewed or not (is_disk_full(error) and self.free_space()):
                raise
        self._file.truncate(size)
        return work()

    def _await_write(self, write: asyncio.Future[DiskFile], end: Position) -> None:
        self._writing = write
        self._writing.add_done_callback(lambda future: self._written(future, end))

    def _prepare(self, lines: list[bytes], first: int) -> Callable[[], DiskFile]:
        """Return a function that writes a batch, in a new segment if the last one is full."""
        segment, options = self.segments[-1], self.options
        self._before_write = segment, segment.size, segment.format
        is_full = segment.size >= self._segment_bytes or segment is self._ending
        if is_full or segment.format < FORMAT:
            format_ = max(segment.format, entry_format(lines[0]))
            is_used = segment.before.index < self.durable.index
            if format_ > segment.format or (is_used and is_full):
                return self._prepare_segment(lines, first, format_, renewed=not is_used)
        start, data = segment.size, self._lay_out(segment, lines, first)
        if self.is_being_copied:
            cut, self._padded = self._padded and segment.size, 0
            return partial(_append_synced, self._file, data, cut=cut)
        if (
            segment.size > self._padded
            and self._disk.durable
            and self._writes - self._busy_since > options.pad_after_writes
            and (segment.size - start) * _WRITES_PER_PAD <= options.pad_bytes
        ):
            self._padded = segment.size + options.pad_bytes
            return partial(_append_synced, self._file, data, pad=self._padded)
        return partial(_append_synced, self._file, data)

    def _lay_out(self, segment: Segment, lines: list[bytes], first: int) -> list[bytes]:
        """Assign offsets to a batch at the end of a segment; return its lines, marker first."""
        self._marked_index = self.durable.index
        self._writes += 1
        marker = marker_line(self._marked_index, self.commit())
        offset = segment.size + len(marker)
        for index, line in enumerate(lines, first):
            segment.mark(index, offset)
            offset += len(line) + 1
        segment.size = offset
        return [marker[:-1], *lines, b""]

    def _prepare_segment(
        self, lines: list[bytes], first: int, format_: int, *, renewed: bool
    ) -> Callable[[], DiskFile]:
        """Return a function that writes a segment header followed by the first batch.

        If `renewed` is set, the last segment is still empty and is rewritten with a newer format.
        """
        segment = self.segments[-1]
        padding_start, self._padded = self._padded and segment.size, 0
        if renewed:
            self._before_write = segment, len(header_line(segment)), segment.format
            segment.format, segment.marks = format_, OffsetIndex()
        else:
            segment = self._next_segment(segment, format_)
            self.segments.append(segment)
        head = header_line(segment)
        segment.size = len(head)
        data = self._lay_out(segment, lines, first)
        file, disk, directory = self._file, self._disk, self.directory
        path = f"{directory}/{segment.name}"

        def work() -> DiskFile:
            if renewed:
                file.close()
                replace_file(disk, path, head)
                return _append_synced(disk.open(path), data)
            if padding_start:
                file.truncate(padding_start)
                file.fdatasync()
            target = disk.open(path)
            try:
                if target.size():
                    target.truncate(0)
                target.write(head)
                _append_synced(target, data)
                disk.fsync_dir(directory)
                if not self.is_being_copied:
                    self._member.raise_log_end(first)
            except OSError:
                target.close()
                raise
            file.close()
            return target

        return work

    def _next_segment(self, segment: Segment, format_: int) -> Segment:
        name = segment_name(self.durable.index + 1)
        wall_ms = self._clock.now_ms()
        return Segment(name, self.durable, segment.name[:16], wall_ms, format=format_)

    def _written(self, future: asyncio.Future[DiskFile], end: Position) -> None:
        self._writing = None
        event, self._write_done = self._write_done, asyncio.Event()
        event.set()
        error = None if future.cancelled() else future.exception()
        if future.cancelled() or error is not None:
            self._fail_write(error or asyncio.CancelledError())
            return
        self._file = future.result()
        self._advance_durable(end)

    def _advance_durable(self, end: Position) -> None:
        """Record that the log is durable up to `end`."""
        self.durable = end
        if self._pending:
            self._flush()
        elif self._idle_timer is None:
            self._start_idle_timer()
        self.on_durable()

    def _fail_write(self, error: BaseException) -> None:
        """Fail, and return to the layout that the segments had before the last write."""
        segment, size, format_ = self._before_write
        segment.size, segment.format = size, format_
        segment.marks.drop_above(self.durable.index)
        if self.segments[-1] is not segment:
            self.segments.pop()
        self._fail(error)

    def _fail(self, error: BaseException) -> MongoError:
        if self.failure is None:
            self.failure = disk_failure(error, "the journal")
            self._pending.clear()
            self._sealing.cancel()
            if self._idle_timer is not None:
                self._idle_timer.cancel()
                self._idle_timer = None
            self.on_failure(self.failure)
        return self.failure

    # -- idle handling ---------------------------------------------------------------------------

    def _start_idle_timer(self, periods: int = 1) -> None:
        self._idle_timer = asyncio.get_running_loop().call_later(
            self.options.idle_seconds, self._on_idle, self._writes, periods
        )

    def _on_idle(self, writes: int, periods: int) -> None:
        self._idle_timer = None
        if self.failure is not None or self._writing is not None or self._scheduled:
            return  # the next write restarts this timer
        if writes != self._writes:
            self._start_idle_timer()
        elif self._marked_index < self.durable.index:
            self._write_marker(unpad=False)
        elif self._padded and periods < _PADDED_IDLE_PERIODS:
            self._start_idle_timer(periods + 1)
        elif self._padded:
            self._write_marker(unpad=True)

    async def settle(self) -> None:
        """Wait until all entries are durable and a marker line records that; remove the padding.

        A journal that `is_being_copied` may never be idle, so the write of a later entry, which
        also removes the padding, ends the wait.
        """
        end = self.end.index
        while self.failure is None and not (self.is_being_copied and self.durable.index > end):
            if self._writing is not None:
                await self._write_done.wait()
            elif self._sealing.stopped is not None:
                await self._sealing.stopped.wait()
            elif self._pending:
                self._flush()
            elif self._marked_index < self.durable.index or self._padded:
                self._write_marker(unpad=True)
            else:
                return

    async def close(self) -> None:
        """Flush the pending entries, write a final marker line and close the file."""
        await self.settle()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
            self._idle_timer = None
        self._file.close()

    # -- truncation ------------------------------------------------------------------------------

    async def truncate(self, end: Position) -> None:
        """Remove all entries after `end`, written or not. The caller must not append meanwhile."""
        self._forget_after(end)
        del self._pending[max(0, end.index + 1 - self._pending_first) :]
        await self.settle()
        if self.failure is not None or self.durable.index <= end.index:
            return
        try:
            await self._remove_after(end)
        except OSError as error:
            self._fail(error)
            return
        self.durable, self._marked_index = end, -1

    async def rewind(self) -> None:
        """Remove from the files what a failed write or truncation has left. Raises OSError."""
        await self.settle()
        last, size = self.segments[-1].name, self.segments[-1].size
        for name in reversed(self._disk.list(self.directory)):
            if NAME.fullmatch(name) and name > last:
                await self._disk.submit(THREAD, self._remover(name))
        await self._disk.submit(THREAD, partial(self._reopen_at, last, size))
        self._padded, self._marked_index = 0, -1
        if self.durable.index > self.end.index:
            await self._remove_after(self.end)
            self.durable = self.end

    def resume(self) -> None:
        """Accept entries again after `rewind`. The caller has dropped those not on disk."""
        self._forget_after(self.durable)
        self.failure = None

    def _forget_after(self, end: Position) -> None:
        for _ in range(min(len(self._recent), self.end.index - end.index)):
            self._recent_bytes -= len(self._recent.pop())
        self.end = end

    async def _remove_after(self, end: Position) -> None:
        await self._disk.submit(THREAD, partial(self._member.lower_log_end, end.index))
        while self.segments[-1].before.index > end.index:
            removed = self.segments.pop()
            await self._disk.submit(THREAD, self._remover(removed.name))
        segment = self.segments[-1]
        segment.size = await self._offset_of(segment, end.index + 1)
        segment.marks.drop_above(end.index)
        await self._disk.submit(THREAD, partial(self._reopen_at, segment.name, segment.size))

    def _reopen_at(self, name: str, size: int) -> None:
        """Durably truncate the last segment, and append to it from now on."""
        self._file.close()
        self._file = self._disk.open(f"{self.directory}/{name}")
        if self._file.size() > size:
            self._file.truncate(size)
            self._file.fdatasync()

    async def _offset_of(self, segment: Segment, index: int) -> int:
        """Return the offset of an entry in a segment, or the segment's size if it is absent."""
        path = f"{self.directory}/{segment.name}"
        data = await self._disk.submit(THREAD, lambda: self._disk.read(path))
        offset = 0
        for line in data[: segment.size].split(b"\n"):
            if entry_index(line) == index:
                return offset
            offset += len(line) + 1
        return segment.size

    def _remover(self, name: str) -> Callable[[], None]:
        """Return a function that durably removes a segment.

        The removal must be durable before anything else changes: a segment that reappeared after a
        crash would continue a different log or leave a gap.
        """

        def work() -> None:
            self._disk.remove(f"{self.directory}/{name}")
            self._disk.fsync_dir(self.directory)

        return work

    # -- reading and retention -------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """Index of the oldest retained entry."""
        return self.segments[0].before.index + 1

    @property
    def size_bytes(self) -> int:
        """Total size of all segments."""
        return sum(segment.size for segment in self.segments)

    @property
    def _is_starting_segment(self) -> bool:
        """Whether the last segment is not durable yet, so that the log ends in the one before."""
        return self._writing is not None and self._before_write[0] is not self.segments[-1]

    def recent(self, after: int, up_to: int) -> list[bytes] | None:
        """Return the lines with indexes in (after, up_to] if they are cached, otherwise None."""
        first = self.end.index + 1 - len(self.unsealed) - len(self._recent)
        if first > after + 1:
            return None
        recent = self._recent
        return [recent[at - first] for at in range(after + 1, up_to + 1)]

    async def read(
        self, after: int, limit: int, up_to: int, bytes_max: float = math.inf
    ) -> list[bytes]:
        """Return up to `limit` entry lines with indexes in (after, up_to].

        The result ends early with the line that reaches `bytes_max`. The caller ensures that
        `after + 1 >= first_index`.
        """
        up_to = min(up_to, after + limit)
        recent = self.recent(after, up_to)
        if recent is not None:
            return recent[: bisect_left(list(accumulate(map(len, recent))), bytes_max) + 1]
        # While padding is being overwritten, a read could see an arbitrary part of the write.
        while self._padded and self._writing is not None and self.durable.index < up_to:
            await self._write_done.wait()
        return await self._reader.read(after, up_to, self.durable.index, bytes_max)

    async def verify_chain(self) -> None:
        """Verify the hash chain of all durable entries. Raises StorageDamagedError if broken.

        The caller must keep the segments pinned meanwhile.
        """
        await self._reader.verify_chain(self.durable.index)

    async def end_segment(self) -> None:
        """Continue in a new segment, so that `trim` can remove the current one.

        A busy journal does that with its next batch.
        """
        self._ending = segment = self.segments[-1]
        is_idle = self._writing is None and self.end == self.durable  # also not during `truncate`
        if is_idle and self.failure is None and segment.before.index < self.end.index:
            self._before_write = segment, segment.size, segment.format
            work = self._prepare_segment([], self.end.index, segment.format, renewed=False)
            self._write(work, self.durable)
            await self._write_done.wait()

    async def trim(
        self, checkpointed: int, needed_after: int, *, keeps_window: bool = True
    ) -> None:
        """Remove the segments that are checkpointed, unpinned and outside the oplog window.

        Args:
            checkpointed: The manifest's log index.
            needed_after: Entries after this index are pinned by a reader or a snapshot transfer.
            keeps_window: False if this member's oplog has no readers.
        """
        kept = self.size_bytes
        bound = min(checkpointed, needed_after)
        retention_ms = self.options.oplog_retention_ms
        # Without a retention period, a date from a clock that was ahead must retain nothing.
        horizon_ms = self._clock.now_ms() - retention_ms if retention_ms else math.inf
        removed: list[Segment] = []
        while len(self.segments) > 1:
            oldest, following = self.segments[0], self.segments[1]
            if following is self.segments[-1] and self._is_starting_segment:
                break
            is_in_window = kept <= self.options.oplog_bytes or following.wall_ms > horizon_ms
            if following.before.index > bound or (is_in_window and keeps_window):
                break
            kept -= oldest.size
            removed.append(self.segments.pop(0))
        for segment in removed:
            await self._disk.submit(THREAD, self._remover(segment.name))


def _append_synced(file: DiskFile, lines: list[bytes], pad: int = 0, cut: int = 0) -> DiskFile:
    file.write(b"\n".join(lines))
    if pad:
        file.pad(pad)
    elif cut:
        file.truncate(cut)
    file.fdatasync()
    return file


def _noop() -> None:
    """Default callback."""


def _ignore(_: MongoError) -> None:
    """Default callback."""
