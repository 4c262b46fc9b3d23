"""Execution stages that combine or reorder rows: union, merge, sort, skip and limit."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from heapq import heappop, heappush, heapreplace
from math import inf
from operator import attrgetter
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds.keys import component_ends
from psdb_query.context import Env
from psdb_query.dependencies import META
from psdb_query.sorting import Sorter
from psdb_query.stages.spilling import memory_limit_error
from psdb_shardsvr.planning.stages.scanning import (
    IndexScan,
    Stage,
    check_collection,
    first_occurrences,
    rid_of_entry,
)
from psdb_store.records.record import Record, documents_of
from psdb_store.records.states import State

_EAGER_KEYS_THRESHOLD: Final = 20_000
"""Above this many records, a sort computes keys as rows arrive instead of decoding all at once."""
_MERGED_AHEAD_MAX: Final = 1024
_ROW_BYTES: Final = 256
"""The memory of a sorted row, excluding its key and its document."""
_TRIM_FACTOR: Final = 4
_TRIM_SLACK: Final = 4096


class Union(Stage):
    """The deduplicated union of several stages.

    The children must either all produce records or all produce index entries.
    """

    __slots__ = ("_child_index", "_finished_totals", "_seen", "dups_dropped")

    def __init__(self, *children: Stage) -> None:
        super().__init__(*children)
        self._child_index = 0
        self._finished_totals: dict[str, tuple[int, int]] = {}
        self._seen: set[int] = set()
        self.dups_dropped = 0

    @pausable
    def pull(self, want: int) -> list[Any]:
        child = self.children[self._child_index]
        rows = child.pull(want)
        if child.done:
            self._child_index += 1
            self.done = self._child_index >= len(self.children)
        are_entries = bool(rows) and type(rows[0]) is tuple
        rids = list(map(rid_of_entry, rows)) if are_entries else [row.rid for row in rows]
        unseen = first_occurrences(rows, rids, self._seen)
        self.works += max(len(rows), 1)
        self.dups_dropped += len(rows) - len(unseen)
        self.advanced += len(unseen)
        return unseen

    def total(self, name: str) -> int:
        """Sum a counter, reading each finished child only once: a trial asks after every pull."""
        counted, finished = self._finished_totals.get(name, (0, 0))
        at = self._child_index
        finished += sum(child.total(name) for child in self.children[counted:at])
        self._finished_totals[name] = at, finished
        own: int = getattr(self, name)
        return own + finished + sum(child.total(name) for child in self.children[at : at + 1])

    def counters(self) -> Document:
        return {"dupsTested": len(self._seen) + self.dups_dropped, "dupsDropped": self.dups_dropped}


class MergeOrder(Struct, frozen=True):
    """The components of an index's keys that give the sort order of a scan.

    Attributes:
        descending: The directions of the leading index fields, up to the last sort field.
        fixed: The number of leading fields that the scan fixes to one value.
        is_rest: Whether the index has no further fields.
        reverse: Whether the scan runs backward.
    """

    descending: tuple[bool, ...]
    fixed: int
    is_rest: bool
    reverse: bool

    def start_in(self, key: bytes) -> int:
        """Return the length of the fixed fields, which is the same in all keys of the scan."""
        return component_ends(key, self.descending[: self.fixed])[-1] if self.fixed else 0

    def of(self, rows: list[tuple[bytes, int]], start: int) -> list[bytes]:
        """Return a key for each entry. The keys ascend in sort order, whatever the index is."""
        if self.is_rest:
            keys = [key[start:] for key, _ in rows]
        else:
            keys = [key[start : component_ends(key, self.descending)[-1]] for key, _ in rows]
        return list(map(order.descending, keys)) if self.reverse else keys


class _MergeInput(Struct):
    """A scan and its buffered entries.

    Attributes:
        number: Its position among the inputs, which breaks ties.
        keys: The merge key of each row.
        at: The position of the next row.
        checked_at: The value of `works` in the latest pull that knew the rows to be in the index.
        version: The scan's `version` at that time.
        size: The number of rows last requested. It grows while the merge keeps using this input.
        start: The result of `MergeOrder.start_in`.
    """

    scan: IndexScan
    key: MergeOrder
    number: int
    rows: list[tuple[bytes, int]] = []
    keys: list[bytes] = []
    at: int = 0
    checked_at: int = 0
    version: int | None = None
    size: int = 0
    start: int | None = None


class MergeSorted(Stage):
    """Merges index scans that are each in sort order, and returns each record once.

    Args:
        expected: The number of entries that the query needs at least, if there are that many.
    """

    __slots__ = ("_dups_dropped", "_expected", "_heap", "_inputs", "_seen", "_starved")

    def __init__(self, scans: list[IndexScan], keys: Sequence[MergeOrder], expected: int) -> None:
        super().__init__(*scans)
        self._inputs = list(map(_MergeInput, scans, keys, range(len(scans))))
        self._starved = list(self._inputs)
        self._expected = min(expected, _MERGED_AHEAD_MAX)
        self._heap: list[tuple[bytes, int]] = []
        self._seen: set[int] = set()
        self._dups_dropped = 0

    def pull(self, want: int) -> list[tuple[bytes, int]]:
        """Return the next entries. Merging requires a buffered entry from each unfinished scan."""
        found: list[tuple[bytes, int]] = []
        # A read of the index costs as much as merging ten entries, so most inputs need only one.
        share = max(want, 3 * self._expected // 2) // len(self._inputs) + 1
        while want > 0:
            want -= self._fill(share)
            if self._starved:
                break
            if not self._heap:
                self.done = True
                break
            want -= self._merge(max(want, 1), found)
        self.works += max(len(found), 1)
        unseen = first_occurrences(found, list(map(rid_of_entry, found)), self._seen)
        self._dups_dropped += len(found) - len(unseen)
        self.advanced += len(unseen)
        return unseen

    def _fill(self, share: int) -> int:
        """Pull the scans whose buffers are empty, and return how many of them gave nothing."""
        starved, self._starved = self._starved, []
        for source in starved:
            source.size = max(share, min(2 * source.size, _MERGED_AHEAD_MAX))
            self._buffer(source, source.scan.pull(source.size))
        return len(self._starved)

    def _buffer(self, source: _MergeInput, rows: list[tuple[bytes, int]]) -> None:
        """Make entries the buffer of an input that is not in the heap."""
        source.rows, source.at = rows, 0
        if rows:
            if source.start is None:
                source.start = source.key.start_in(rows[0][0])
            source.keys = source.key.of(rows, source.start)
            source.checked_at, source.version = self.works, source.scan.version
            heappush(self._heap, (source.keys[0], source.number))
        elif not source.scan.done:
            self._starved.append(source)

    def _merge(self, want: int, found: list[tuple[bytes, int]]) -> int:
        """Move up to `want` entries to `found`, until an input is starved. Return the work done."""
        heap, inputs, current = self._heap, self._inputs, self.works
        for count in range(1, want + 1):
            source = inputs[heap[0][1]]
            at = source.at
            if source.checked_at != current:  # a write may have removed what an earlier pull read
                if source.version is None or source.version != source.scan.version:
                    heappop(heap)
                    self._buffer(source, source.scan.remaining(source.rows[at:]))
                    return count - 1
                source.checked_at = current
            found.append(source.rows[at])
            source.at = at = at + 1
            if at == len(source.rows):
                heappop(heap)
                self._buffer(source, [])
                return count
            heapreplace(heap, (source.keys[at], source.number))
        return want

    def total(self, name: str) -> int:
        total: int = sum(map(attrgetter(name), (self, *self.children)))  # scans have no children
        return total

    def counters(self) -> Document:
        dropped = self._dups_dropped
        return {"dupsTested": len(self._seen) + dropped, "dupsDropped": dropped}


class SortOverflowError(MongoError):
    """QueryExceededMemoryLimitNoDiskUseAllowed (292): the sort must spill to disk to continue."""

    def __init__(self, memory_bytes: int) -> None:
        error = memory_limit_error("Sort", memory_bytes)
        super().__init__(error.code, error.message)


class Sort(Stage):
    """A blocking sort, optionally limited to the top k rows.

    It returns the versions that it sorted, even if they have been replaced or deleted since. A
    newer version could belong elsewhere in the order, and no discarded row could fill a gap.
    """

    __slots__ = (
        "_bounded",
        "_child",
        "_collection",
        "_cutoff",
        "_env",
        "_held_bytes",
        "_keyed",
        "_limit",
        "_memory_bytes",
        "_position",
        "_row_bytes",
        "_rows",
        "_sorted",
        "_sorter",
        "_spill_bytes",
        "_uses",
        "total_bytes",
    )

    def __init__(
        self,
        child: Stage,
        collection: State,
        sorter: Sorter,
        env: Env,
        limit: int | None,
        memory_bytes: int,
        spill_bytes: float,
        uses: Callable[[str], bool],
        *,
        bounded: bool,
    ) -> None:
        super().__init__(child)
        self._child = child
        self._collection = collection
        self._memory_bytes = memory_bytes
        self._spill_bytes = spill_bytes
        self._uses = uses
        self._row_bytes = 0.0  # the mean memory of a row beyond its document
        self._bounded = bounded
        self._held_bytes = 0
        self._sorter = sorter
        self._env = env
        self._limit = limit
        self._cutoff: bytes | None = None  # the last key within the limit, if keys read no field
        self._rows: list[Record] = []
        self._keyed: list[tuple[bytes, int, Record]] | None = None
        self._sorted: list[Record] | None = None
        self._position = 0
        self.total_bytes = 0

    @pausable
    def pull(self, want: int) -> list[Record]:
        """Buffer rows until the child is exhausted, then return them in order."""
        check_collection(self._collection)
        if self._sorted is None:
            if not self._child.done:
                self._add_rows(self._child.pull(want))
            if not self._child.done:
                return []
            self._sorted = self._order()
        batch = self._sorted[self._position : self._position + want]
        self._position += len(batch)
        self.done = self._position >= len(self._sorted)
        self.works += len(batch)
        self.advanced += len(batch)
        return batch

    @pausable
    def _add_rows(self, rows: list[Record]) -> None:
        self.works += len(rows)
        if self._cutoff is not None:
            rows = self._before(self._cutoff, rows)
        self._collection.warm(rows)
        size = sum([len(row.raw) for row in rows])
        self.total_bytes += size
        self._held_bytes += size
        if rows and self._spill_bytes < inf and not self._child.done:
            sample = _ROW_BYTES + len(self._key(rows[0]))
            self._row_bytes += (sample - self._row_bytes) * len(rows) / self.works
        self._buffer(rows)
        if self._bounded and self._is_full():
            if self._limit is not None:
                self._trim(self._limit)
            if self._is_full():
                self._rows, self._keyed = [], None  # the external sort needs their memory
                raise SortOverflowError(self._memory_bytes)

    @pausable
    def _before(self, cutoff: bytes, rows: list[Record]) -> list[Record]:
        """Drop the other rows without reading them from disk. Their size is only estimated."""
        kept = [row for row in paced(rows, 5) if self._key(row) < cutoff]
        self.total_bytes += (len(rows) - len(kept)) * self._held_bytes // self._held_count
        return kept

    @property
    def _held_count(self) -> int:
        return len(self._keyed or self._rows)

    def _is_full(self) -> bool:
        used = self._held_bytes + self._held_count * self._row_bytes
        return self._held_bytes > self._memory_bytes or used > self._spill_bytes

    @pausable
    def _trim(self, limit: int) -> None:
        """Discard all but the first `limit` rows in sort order."""
        self._rows, self._keyed = self._order()[:limit], None
        self._held_bytes = sum([len(row.raw) for row in self._rows])
        if len(self._rows) == limit > 0 and not self._sorter.reads and self._uses("scoreCutoff"):
            self._cutoff = self._key(self._rows[-1])

    @pausable
    def _buffer(self, rows: list[Record]) -> None:
        if self._keyed is not None:
            self._buffer_with_keys(rows)
            return
        self._rows += rows
        if len(self._rows) <= _EAGER_KEYS_THRESHOLD:
            return
        if (
            self._limit is not None
            and self._limit * _TRIM_FACTOR + _TRIM_SLACK < _EAGER_KEYS_THRESHOLD
        ):
            self._trim(self._limit)
            return
        self._keyed = []
        self._buffer_with_keys(self._rows)
        self._rows = []

    @pausable
    def _buffer_with_keys(self, rows: list[Record]) -> None:
        keyed = self._keyed
        assert keyed is not None
        at = len(keyed)
        keyed += [(self._key(row), at + n, row) for n, row in enumerate(paced(rows, 5))]

    @pausable
    def _key(self, row: Record) -> bytes:
        env = self._env
        if self._sorter.needs_meta:
            env = {**env, META: self._child.meta(row.rid) or {}}
        return self._sorter.key(row.document() if self._sorter.reads else {}, env)

    @pausable
    def _ordered(self, rows: list[Record]) -> list[Record]:
        if self._sorter.needs_meta:
            return sorted(rows, key=self._key)
        positions = self._sorter.order(documents_of(rows), self._env)
        return [rows[position] for position in positions]

    @pausable
    def _order(self) -> list[Record]:
        if self._keyed is None:
            rows = self._ordered(self._rows)
        else:
            rows = [row for _key, _number, row in paced(paced_sorted(self._keyed))]
        self._rows, self._keyed = [], None
        return rows if self._limit is None else rows[: self._limit]

    def counters(self) -> Document:
        # Under `explain` the sort stays in memory, so estimate how often the query would spill.
        spills = self._held_bytes // max(self._memory_bytes, 1)
        return {"totalDataSizeSorted": self.total_bytes, "usedDisk": spills > 0, "spills": spills}


class Skip(Stage):
    """Discards the first `count` rows. `needed` includes those, and is 0 without a limit."""

    __slots__ = ("_child", "_needed", "_remaining")

    def __init__(self, child: Stage, count: int, needed: int) -> None:
        super().__init__(child)
        self._needed = needed
        self._child = child
        self._remaining = count

    @pausable
    def pull(self, want: int) -> list[Any]:
        want = min(want, self._needed or want)
        rows = self._child.pull(want)
        # Exact pulls spare fetches, but would be too small for a child that rejects rows.
        self._needed = max(0, self._needed - want) if len(rows) == want else 0
        self.done = self._child.done
        self.works += max(len(rows), 1)
        if self._remaining:
            dropped = min(self._remaining, len(rows))
            self._remaining -= dropped
            rows = rows[dropped:]
        self.advanced += len(rows)
        return rows


class Limit(Stage):
    """Returns at most `count` rows.

    The first pull requests only the number of rows needed. The request size grows only while the
    child yields few rows, which avoids examining unneeded documents.

    Args:
        child: The input stage.
        count: The number of rows to return.
        needed: The number of matches that requires, including any that a skip discards.
    """

    __slots__ = ("_child", "_remaining", "_step", "_surplus")

    def __init__(self, child: Stage, count: int, needed: int) -> None:
        super().__init__(child)
        self._child = child
        self._remaining = count
        self._step = needed
        self._surplus: list[Any] = []
        self.done = count <= 0

    @pausable
    def pull(self, want: int) -> list[Any]:
        step = min(want, self._step)
        rows = self._take(self._child.pull(step))
        if len(rows) * 2 <= step:
            self._step *= 2
        elif len(rows) == step:
            self._step = max(1, min(self._step, self._remaining))
        self.works += max(len(rows), 1)
        return rows

    def replace_dropped(self, count: int) -> list[Any]:
        self._remaining += count
        self.advanced -= count
        return self._take(self._surplus)

    def _take(self, rows: list[Any]) -> list[Any]:
        """Return the rows within the limit, and keep the others for `replace_dropped`."""
        rows, self._surplus = rows[: self._remaining], rows[self._remaining :]
        self._remaining -= len(rows)
        self.done = self._child.done or self._remaining <= 0
        self.advanced += len(rows)
        return rows
