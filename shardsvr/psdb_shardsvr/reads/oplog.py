"""Queries on `local.oplog.rs`, which read the log's committed entries in MongoDB's oplog format.

A query in log order (`{ts: 1}` or `{$natural: 1}`, or the reverse) streams the log in batches,
starting at its filter's bound on `ts`. Any other query runs as a pipeline over such a scan.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Any, Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import pace, pausable
from psdb_query.context import Env
from psdb_query.filters import Filter
from psdb_query.projection import Projection
from psdb_query.stages.ports import Batch
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.reads.await_data import wait_for_next_commit
from psdb_shardsvr.replication.oplog.view import EntryView, header_covers, header_decides
from psdb_store.log.segments import WITH_SPANS, entry_format, entry_index
from psdb_store.log.spans import FITTING_BYTES
from psdb_world.hybrid_clock import timestamp_to_int

if TYPE_CHECKING:
    from psdb_store.engine import Engine

_LAST: Final = (1 << 64) - 1
_ORDERS: Final = ({"$natural": 1}, {"ts": 1}, {"$natural": -1}, {"ts": -1})
_STEPS_PER_DOCUMENT: Final = 50
_HEAD_BYTES: Final = 160
"""This much of a line identifies it, by its checksum, index, term and time."""


class NewestEntry:
    """Caches the view of the last committed entry, which all tailing and polling clients read.

    Of a long entry it keeps only the encoded last document, whose size has a limit.
    """

    def __init__(self) -> None:
        self._head = b""
        self._view: EntryView | None = None
        self._encodings: dict[int, bytes] = {}

    def view_of(self, line: bytes, version: Version) -> EntryView:
        if line[:_HEAD_BYTES] != self._head:
            self._head, self._view, self._encodings = line[:_HEAD_BYTES], None, {}
        view = self._view or EntryView(line, version, self._encodings)
        self._view = view if len(line) <= FITTING_BYTES else None
        return view


class LogScan:
    """Scans the oplog between two timestamps."""

    def __init__(
        self,
        engine: Engine,
        version: Version,
        chosen: Any,
        *,
        backwards: bool = False,
        tails: bool = False,
        newest: NewestEntry | None = None,
    ) -> None:
        """Start a scan.

        Args:
            chosen: The uncompiled filter, which supplies the bounds on `ts`.
            backwards: Return the newest documents first.
            tails: The scan stays open at the current end of the log.
        """
        self._ends = not tails
        self._version = version
        self._engine = engine
        self._low, self._high = _bounds(chosen, 0, _LAST)
        self._backwards = backwards
        self._at: int | None = None
        self._count = 1
        self._newest = newest
        self._rows: Iterator[tuple[EntryView, int]] | None = None
        self._has_read_all = False

    @property
    def done(self) -> bool:
        """Whether the scan has reached the end of its range."""
        return self._has_read_all and self._rows is None

    @property
    def _end(self) -> int:
        return self._engine.options.oplog_end or self._engine.commit_index

    @property
    def at_end(self) -> bool:
        """Whether a forward scan has returned all committed entries."""
        is_current = self._at is not None and self._at >= self._end
        return is_current and self._rows is None

    async def next(self) -> Iterator[tuple[EntryView, int]]:
        """Return the next documents, which may be none, each as its entry and its timestamp.

        The next call returns those that the caller has not consumed. Raises CappedPositionLost
        (136) if the log no longer contains the scan's position.
        """
        if self._rows is None:
            lines = await self._next_lines()
            self._rows = self._rows_of(lines[::-1] if self._backwards else lines)
        return self._rows

    @pausable
    def _rows_of(self, lines: list[bytes]) -> Iterator[tuple[EntryView, int]]:
        rows = (
            (view, time)
            for view in map(self._view_of, lines)
            for time in view.times(backwards=self._backwards)
        )
        for view, time in rows:
            if self._low <= time <= self._high:
                pace(_STEPS_PER_DOCUMENT)
                yield view, time
            if time <= self._low if self._backwards else time >= self._high:
                self._has_read_all = True
                break
        self._rows = None

    def _view_of(self, line: bytes) -> EntryView:
        if self._newest is not None and entry_index(line) == self._end:
            return self._newest.view_of(line, self._version)
        return EntryView(line, self._version)

    async def _next_lines(self) -> list[bytes]:
        """Read twice as many entries as last time, so that a scan pays for what it has needed."""
        engine, count = self._engine, self._count
        if self._at is None:
            self._at = await self._begin()
        first, end = engine.journal.first_index, self._end
        after = max(first - 1, self._at - count) if self._backwards else self._at
        count = self._at - after if self._backwards else min(count, end - after)
        lines = await engine.log_reader.read_lines(after, count, YIELD_BYTES) if count > 0 else []
        if not self._backwards:
            self._at += len(lines)
            self._has_read_all = self._ends and self._at >= end
        elif 0 < len(lines) < count:  # the limit on bytes has cut off the entries that come first
            self._count = len(lines)
            return []
        else:
            self._at, self._has_read_all = after, after < first or not lines
        self._count = min(2 * self._count, YIELD_DOCUMENTS)
        return lines

    async def _begin(self) -> int:
        """Return the index after which the scan starts, or its last index if it runs backward."""
        engine = self._engine
        first = engine.journal.first_index
        if not self._backwards:
            before = await engine.log_reader.index_before(self._low) if self._low else first - 1
            if before < engine.journal.first_index:
                return before
            # Before format 6, the documents of the preceding entry may be later than its time.
            (line,) = await engine.log_reader.read_lines(before - 1, 1)
            return before - (entry_format(line) < WITH_SPANS)
        if self._high == _LAST:
            return self._end
        return min(self._end, await engine.log_reader.index_before(self._high) + 1)


@pausable
async def count_documents(engine: Engine, version: Version, op: Operation) -> int:
    """Count the oplog's documents, reading only the entries that no earlier call has counted."""
    segments, end = list(engine.journal.segments), engine.options.oplog_end or engine.commit_index
    lasts = [min(end, segment.before.index) for segment in segments[1:]] + [end]
    total, unpin = 0, engine.log_reader.pin(engine.journal.first_index - 1)
    try:
        for segment, last in zip(segments, lasts, strict=True):
            after, count = segment.counted or (segment.before.index, 0)
            while after < last:
                limit = min(YIELD_DOCUMENTS, last - after)
                lines = await engine.log_reader.read_lines(after, limit, YIELD_BYTES)
                count += sum([EntryView(line, version).count() for line in lines])
                after += len(lines)
                segment.counted = after, count
                await op.yield_point()
            total += count
    finally:
        unpin()
    return total


class OplogSource:
    """A cursor source that reads the oplog forward or backward."""

    def __init__(
        self,
        scan: LogScan,
        engine: Engine,
        chosen: Filter,
        env: Env,
        projection: Projection | None,
        args: Document,
        *,
        uses_headers: bool,
    ) -> None:
        self._filters_headers = uses_headers and header_decides(args.get("filter") or {})
        self._projects_headers = uses_headers and header_covers(args.get("projection") or {})
        self._scan = scan
        self._engine = engine
        self._filter = chosen
        self._env = env
        self._projection = projection
        self._skip: int = args.get("skip", 0)
        self._left: int | None = args.get("limit") or None
        self._shows_number: bool = args.get("showRecordId", False)
        self._tails: bool = args.get("tailable", False)
        self.exhausted = False

    @pausable
    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` documents, or none if none is available yet."""
        wanted = min(
            count or YIELD_DOCUMENTS, YIELD_DOCUMENTS if self._left is None else self._left
        )
        found: list[bytes] = []
        size = 0
        while not found and not self._scan.done and not (self._tails and self._scan.at_end):
            for view, time in await self._scan.next():
                if not self._matches(view, time):
                    continue
                if self._skip:
                    self._skip -= 1
                    continue
                found.append(self._shown(view, time))
                size += len(found[-1])
                if len(found) == wanted or size >= YIELD_BYTES:
                    break
            await op.yield_point(len(found) or None)
        if self._left is not None:
            self._left -= len(found)
        self.exhausted = self._left == 0 or self._scan.done
        return found

    @pausable
    def _matches(self, view: EntryView, time: int) -> bool:
        read = view.header if self._filters_headers else view.document
        return self._filter.is_trivial or self._filter.matches(read(time), self._env)

    @pausable
    def _shown(self, view: EntryView, time: int) -> bytes:
        if self._projection is None and not self._shows_number:
            return view.encoded(time)
        document = view.header(time) if self._projects_headers else view.document(time)
        if self._projection is not None:
            document = self._projection.apply(document, self._env)
        if self._shows_number:
            document = {**document, "$recordId": Int64(time)}
        return bson_codec.encode(document)

    async def wait(self, op: Operation, milliseconds: int) -> bool:
        """Return True when new entries have committed, or False on timeout or exhaustion."""
        engine, clock = self._engine, self._engine.world.clock
        deadline = clock.monotonic() + milliseconds / 1000
        while not self.exhausted and self._scan.at_end:
            left = deadline - clock.monotonic()
            if left <= 0:
                return False
            await wait_for_next_commit(engine, op, left)
        return not self.exhausted

    async def close(self) -> None:
        self.exhausted = True


def direction_of(args: Document) -> int:
    """Return 1 for a `find` in oplog order, -1 for the reverse, or 0 for any other order."""
    if args.get("min") or args.get("max") or args.get("returnKey"):
        return 0
    order = args.get("sort") or args.get("hint") or _ORDERS[0]
    return 0 if order not in _ORDERS else next(iter(order.values()))


@pausable
async def batches(engine: Engine, version: Version, chosen: Any) -> AsyncIterator[Batch]:
    """Yield the committed oplog documents as the source of a pipeline."""
    scan = LogScan(engine, version, chosen)
    while not scan.done:
        yield [view.document(time) for view, time in await scan.next()]


def _bounds(chosen: Any, low: int, high: int) -> tuple[int, int]:
    """Return the inclusive bounds that a filter places on `ts`, as integers."""
    if type(chosen) is not dict:
        return low, high
    for part in chosen.get("$and", ()) if type(chosen.get("$and")) is list else ():
        low, high = _bounds(part, low, high)
    wanted = chosen.get("ts")
    if type(wanted) is Timestamp:
        wanted = {"$eq": wanted}
    for name, value in wanted.items() if type(wanted) is dict else ():
        if type(value) is not Timestamp:
            continue
        time = timestamp_to_int(value)
        if name in ("$eq", "$gt", "$gte"):
            low = max(low, time + (name == "$gt"))
        if name in ("$eq", "$lt", "$lte"):
            high = min(high, time - (name == "$lt"))
    return low, high
