"""The `Stage` interface and the stages that read data: scans, `_id` lookup and fetch.

Stages are pull-based iterators. `pull(want)` does about `want` units of work (keys or documents
examined) and returns the resulting rows, possibly none. `done` is set when no more rows will
follow. Between pulls a stage holds only positions and record ids, so writes may happen in between;
each row is the latest version at the time of its pull, except that a blocking sort returns the
versions that it sorted. Index stages produce `(key, rid)` pairs, and all other stages produce
records.

A pull that filters or sorts large documents can pause, so a writer rechecks its records.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from itertools import compress, islice, starmap
from operator import itemgetter
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, LargeDocuments, pace, paced, pausable
from psdb_query.bounds.ranges import PREFIX_END, KeyRanges, Range, is_point
from psdb_query.filters import Filter
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import IdIndex, Index
from psdb_store.records.field_reader import FieldReader
from psdb_store.records.read_view import entry_of
from psdb_store.records.record import Record
from psdb_store.records.record_mask import UNKNOWN, VISIBLE
from psdb_store.records.states import State, sees_latest

rid_of_entry: Final = itemgetter(1)
_key_of_entry: Final = itemgetter(0)
_AFTER_ALL_KEYS: Final = b"\xff" * 8
_RID_BYTES: Final = 8
_CHUNK_MIN: Final = 8
"""The entries that an index scan reads at least, unless it has just met nothing but a gap."""
_SHORT_GAP_KEYS: Final = 3
"""Reading through a gap of fewer keys costs less than a seek."""
_SCATTERED_RECORDS: Final = 32
_RESIDUAL_DOCUMENTS_MIN: Final = 200
_COUNTED_RANGES_MAX: Final = 64


class Stage:
    """The base class of execution stages, with the counters that `explain` reports.

    Attributes:
        done: Whether the stage is exhausted.
        works: The units of work done.
        advanced: The number of rows returned.
        keys_examined, docs_examined: The counts for this stage, excluding its children.
        children: The input stages.
    """

    __slots__ = ("advanced", "children", "docs_examined", "done", "keys_examined", "works")

    def __init__(self, *children: Stage) -> None:
        self.children = children
        self.done = False
        self.works = 0
        self.advanced = 0
        self.keys_examined = 0
        self.docs_examined = 0

    def pull(self, want: int) -> list[Any]:
        """Do about `want` units of work and return the resulting rows."""
        raise NotImplementedError

    def pull_ids(self, want: int) -> list[int] | None:  # noqa: ARG002
        """Like `pull`, but return record ids. Return None if the stage must read its records."""
        return None

    @pausable
    def entry_ids(self, want: int) -> list[int]:
        """Like `pull` for a stage of index entries, but return only their record ids."""
        return list(map(rid_of_entry, self.pull(want)))

    def counters(self) -> Document:
        """Return the `explain` counters specific to this type of stage."""
        return {}

    def replace_dropped(self, count: int) -> list[Any]:  # noqa: ARG002 -- see `Limit`
        """Note that the caller has dropped rows as outdated, and return any that replace them."""
        return []

    @pausable
    def examine_range_ends(self) -> None:
        """Read and count the keys that end the scanned ranges, for `explain`.

        MongoDB has to read such a key, and reports it. Other executions here never do.
        """
        for child in paced(self.children):
            child.examine_range_ends()

    def meta(self, rid: int) -> dict[str, Any] | None:
        """Return the metadata of a record that this stage or a descendant produced."""
        for child in self.children:
            found = child.meta(rid)
            if found is not None:
                return found
        return None

    def progress(self) -> float:
        """Estimate the share of its input that the stage has read. It is 1 if that is unknown."""
        return self.children[0].progress() if len(self.children) == 1 else 1.0

    def total(self, name: str) -> int:
        """Sum a counter over this stage and its descendants."""
        total: int = getattr(self, name)
        for child in self.children:
            total += child.total(name)
        return total


def check_collection(collection: State) -> None:
    """Raise QueryPlanKilled (175) if the collection was dropped after planning."""
    if collection.dropped:
        raise MongoError(Code.QUERY_PLAN_KILLED, f"collection dropped: {collection.ns}")


def check_index(collection: State, index: Index) -> None:
    """Raise QueryPlanKilled (175) if the index was dropped and is no longer maintained."""
    check_collection(collection)
    if collection.collection.indexes.get(index.name) is not index:
        raise MongoError(Code.QUERY_PLAN_KILLED, f"index '{index.name}' dropped")


def first_occurrences(rows: list[Any], rids: list[int], seen: set[int]) -> list[Any]:
    """Return the first row of each record that is not in `seen`, and add the records to it."""
    first = dict(zip(rids, rows, strict=True))
    if len(first) < len(rids):
        first.update(zip(rids[::-1], rows[::-1], strict=True))
    for rid in seen.intersection(first):
        del first[rid]
    seen.update(first)
    return list(first.values())


def share_before(index: Index, ranges: KeyRanges, key: bytes, read: int, *, reverse: bool) -> float:
    """Estimate the share of the entries in some ranges that a scan has passed at a key."""
    if len(ranges.ranges) > _COUNTED_RANGES_MAX:
        share = bisect_left(ranges.ranges, (key,)) / len(ranges.ranges)
        return 1 - share if reverse else share
    passed = sum(
        [
            index.count(max(low, key + PREFIX_END), high)
            if reverse
            else index.count(low, min(high, key))
            for low, high in ranges.ranges
            if (key + PREFIX_END < high if reverse else low < key)
        ]
    )
    return min(1.0, max(passed, read) / max(sum(starmap(index.count, ranges.ranges)), 1))


class Empty(Stage):
    """A stage that returns no rows."""

    __slots__ = ()

    def pull(self, want: int) -> list[Any]:  # noqa: ARG002 -- part of the interface
        self.done = True
        return []


class CollectionScan(Stage):
    """A filtered scan of a collection in natural order.

    Args:
        spans: Ascending ranges of record ids, outside which a forward scan would find no match.
    """

    __slots__ = ("_after", "_collection", "_filter", "_reverse", "_spans")

    def __init__(
        self,
        collection: State,
        filter_: Selector | None,
        spans: Sequence[range] | None = None,
        *,
        reverse: bool = False,
    ) -> None:
        super().__init__()
        self._collection = collection
        self._filter = filter_
        self._reverse = reverse
        self._after: int | None = None
        self._spans = None if spans is None else list(reversed(spans))

    def _enter_span(self, spans: list[range]) -> int:
        """Skip any gap before the next span. Return the ids that remain in it, or 0 at the end."""
        after = self._after or 0
        while spans and spans[-1][-1] <= after:
            spans.pop()
        if not spans:
            return 0
        self._after = max(after, spans[-1][0] - 1)
        return spans[-1][-1] - self._after

    @pausable
    def pull(self, want: int) -> list[Record]:
        check_collection(self._collection)
        if self._spans is not None:
            want = min(want, self._enter_span(self._spans))
        records = self._collection.scan(self._after, want, self._reverse) if want else []
        if self._after is not None and self._collection.collection.is_capped:
            self._check_capped_position()
        if not records:
            self.done = True
            return []
        self._after = records[-1].rid
        self.works += len(records)
        self.docs_examined += len(records)
        if self._filter is not None:
            records = self._filter.select(records)
        self.advanced += len(records)
        return records

    def _check_capped_position(self) -> None:
        """Raise CappedPositionLost (136) if a capped collection evicted the last scanned record."""
        assert self._after is not None
        if not self._reverse and self._collection.get(self._after) is None:
            raise MongoError(
                Code.CAPPED_POSITION_LOST,
                "CollectionScan died due to position in capped collection being deleted. "
                f"Last seen record id: RecordId({self._after})",
            )

    def counters(self) -> Document:
        return {
            "direction": "backward" if self._reverse else "forward",
            "docsExamined": self.docs_examined,
            **_chunk_skips(self._filter),
        }


def _chunk_skips(*selectors: object) -> Document:
    count = sum(each.orphans for each in selectors if isinstance(each, Selector))
    return {"chunkSkips": count} if count else {}


class Selector:
    """Applies a filter to a query's records: first its guard, and then the rest in batches.

    Attributes:
        orphans: The number of records that the guard has rejected.
    """

    __slots__ = ("_env", "_field_reader", "_filter", "_guard", "_state", "orphans")

    def __init__(self, query: Query, filter_: Filter) -> None:
        self._env = query.env
        self._state = query.state
        self._guard = filter_.guard
        self._filter = filter_.after_guard
        self._field_reader: FieldReader | None = None
        self.orphans = 0

    def flags_of(self, rids: list[int]) -> list[int]:
        """Return what the guard knows of each record without reading it; see `record_mask`."""
        if self._guard is None or self._guard.passes_all():
            return [VISIBLE] * len(rids)
        flags = self._guard.flags(self._state)
        return [UNKNOWN] * len(rids) if flags is None else list(map(flags.__getitem__, rids))

    def candidates(self, rids: list[int]) -> list[int]:
        """Drop the ids of known orphans, whose records then need not be read."""
        flags = None if self._guard is None else self._guard.flags(self._state)
        if flags is None:
            return rids
        kept = list(filter(flags.__getitem__, rids))
        self.orphans += len(rids) - len(kept)
        return kept

    @pausable
    def matches(self, record: Record) -> bool:
        if self._guard is not None and not self._guard.visible(self._state, [record]):
            return False
        return self._passes(record)

    @pausable
    def select(self, records: list[Record]) -> list[Record]:
        """Return the matching records in order."""
        if self._guard is not None:
            count, records = len(records), self._guard.visible(self._state, records)
            self.orphans += count - len(records)
        return records if self._filter.is_trivial else self._select(records)

    @pausable
    def select_ids(self, rids: list[int]) -> list[Record] | None:  # noqa: ARG002
        """Return the matches among some records without reading the others, or else None."""
        return None

    @pausable
    def select_fetched(self, records: list[Record], source: Stage) -> list[Record]:  # noqa: ARG002
        """Like `select`, for the records of a stage's index entries, which may be evicted."""
        self._state.warm(records)
        return self.select(records)

    @pausable
    def _passes(self, record: Record) -> bool:
        if type(document := record.doc) is not dict:
            document = record.excerpt(self._filter.fields)
        return self._filter.matches(document, self._env)

    @pausable
    def _select(self, records: list[Record]) -> list[Record]:
        if len(records) < 4:
            return [record for record in records if self._passes(record)]
        if LargeDocuments.seen and any(len(record.raw) >= LARGE_BYTES for record in records):
            return [record for record in paced(records) if self._passes(record)]
        if self._field_reader is None:
            fields, uses = self._filter.fields, self._filter.context.uses
            self._field_reader = FieldReader(self._state, fields, uses)
        docs = self._field_reader.documents(records)
        kept = self._filter.batch(docs, self._env)
        if len(kept) == len(docs):
            return records
        if not kept:
            return []
        found: list[Record] = []
        rest = iter(kept)
        next_match = next(rest)
        for record, doc in zip(records, docs, strict=True):
            if doc is next_match:
                found.append(record)
                next_match = next(rest, None)
                if next_match is None:
                    break
        return found


class IdLookup(Stage):
    """A point lookup by `_id`."""

    __slots__ = ("_collection", "_filter", "_key")

    def __init__(self, collection: State, key: bytes, filter_: Selector | None) -> None:
        super().__init__()
        self._collection = collection
        self._key = key
        self._filter = filter_

    @pausable
    def pull(self, want: int) -> list[Record]:  # noqa: ARG002
        self.done = True
        self.works += 1
        record = self._collection.by_id(self._key)
        if record is None:
            return []
        self.keys_examined = self.docs_examined = 1
        if self._filter is not None and not self._filter.matches(record):
            return []
        self.advanced = 1
        return [record]

    def counters(self) -> Document:
        return {"keysExamined": self.keys_examined, "docsExamined": self.docs_examined}


class IndexScan(Stage):
    """A scan of key ranges in an index that returns each record at most once.

    Entries are read in chunks, which may span many ranges. A key outside the bounds gives the next
    possible key. The scan looks for that in the chunk, and otherwise seeks to it in the index. The
    work is therefore bounded by the keys that exist, however many the bounds allow.
    """

    __slots__ = (
        "_after",
        "_chunk",
        "_collection",
        "_high",
        "_ids",
        "_index",
        "_low",
        "_range_ends",
        "_ranges",
        "_reverse",
        "_seen",
        "dups_dropped",
        "seeks",
    )

    def __init__(
        self, collection: State, index: Index, ranges: KeyRanges, *, reverse: bool = False
    ) -> None:
        super().__init__()
        self._collection = collection
        self._index = index
        self._ranges = ranges
        self._reverse = reverse
        self._after: tuple[bytes, int] | None = None
        self._chunk = _CHUNK_MIN
        self._range_ends = 0
        self._seen: set[int] = set()
        self._ids: Iterator[Range] | None = None
        self.seeks = 0
        self.dups_dropped = 0
        self.done = not ranges.ranges
        if not self.done:
            self._low, self._high = ranges.ranges[0][0], ranges.ranges[-1][1]
        if isinstance(index, IdIndex) and not index.is_built:
            if all(starmap(is_point, ranges.ranges)):
                self._ids = reversed(ranges.ranges) if reverse else iter(ranges.ranges)

    @pausable
    def pull(self, want: int) -> list[tuple[bytes, int]]:
        check_index(self._collection, self._index)
        found: list[tuple[bytes, int]] = []
        while want > 0 and not self.done:
            examined = self.keys_examined + self._range_ends
            found += self._next(want) if self._ids is None else self._next_ids(self._ids, want)
            work = max(self.keys_examined + self._range_ends - examined, 1)
            want -= work
            self.works += work
        if found and (self._index.multikey or self._index.kind == "wildcard"):
            found = self._deduplicate(found)
        self.advanced += len(found)
        return found

    @pausable
    def entry_ids(self, want: int) -> list[int]:
        """Read on in the current range without splitting the keys off, and `pull` the rest."""
        rids = self._ids_in_range(want) if type(self) is IndexScan else []  # others need the keys
        self.keys_examined += len(rids)
        self.works += len(rids)
        self.advanced += len(rids)
        return rids + super().entry_ids(want - len(rids)) if len(rids) < want else rids

    def _ids_in_range(self, want: int) -> list[int]:
        index, state = self._index, self._collection
        if self.done or self._after is None or self._reverse or not sees_latest(state):
            return []
        key = self._after[0]
        if index.multikey or index.kind != "btree" or not self._low <= key < self._high:
            return []
        check_index(state, index)
        is_inside, edge = self._ranges.ahead(key)
        if not is_inside:
            return []
        rids, low = index.rids_between(entry_of(self._after) + b"\0", min(edge, self._high), want)
        if rids:  # `low` is the last entry and a zero byte
            self._after = low[: -_RID_BYTES - 1], rids[-1]
        return rids

    def progress(self) -> float:
        if self.done or self._after is None:
            return 1.0
        return share_before(
            self._index, self._ranges, self._after[0], self.keys_examined, reverse=self._reverse
        )

    def narrow(self, low: bytes, high: bytes) -> None:
        """Restrict the rest of the scan to a range of keys."""
        if not self.done:
            self._low, self._high = max(self._low, low), min(self._high, high)
            self.done = self._low >= self._high

    def skip_prefix(self, prefix: bytes) -> None:
        """Continue after the keys that start with `prefix`."""
        if not self.done:
            self._seek(prefix if self._reverse else prefix + PREFIX_END)

    @property
    def version(self) -> int | None:
        """A value that changes before any returned entry disappears, or None if there is none."""
        is_known = sees_latest(self._collection) and type(self._index) is not IdIndex
        return self._index.removals if is_known else None

    def remaining(self, pairs: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        """Return those of some entries that the index still has. This scan has returned them."""
        first, last = (pairs[-1], pairs[0]) if self._reverse else (pairs[0], pairs[-1])
        present = set(self._entries_from(first, last[0], len(pairs)))
        return [
            pair
            for pair in pairs
            if pair in present or self._entries_from(pair, pair[0], 1)[:1] == [pair]
        ]

    def _entries_from(
        self, pair: tuple[bytes, int], high: bytes, limit: int
    ) -> list[tuple[bytes, int]]:
        key, rid = pair
        after, end = (key, rid - 1), high + PREFIX_END
        return self._collection.index_scan(self._index, key, end, after=after, limit=limit)

    def _deduplicate(self, pairs: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        """Drop the entries of records that were already returned under another key."""
        unseen = first_occurrences(pairs, list(map(rid_of_entry, pairs)), self._seen)
        self.dups_dropped += len(pairs) - len(unseen)
        return unseen

    def _next_ids(self, points: Iterator[Range], want: int) -> list[tuple[bytes, int]]:
        """Look up `_id` values without the index's tree, which is built on demand."""
        keys = [key for key, _ in islice(points, want)]
        rids = map(self._collection.rid_of, keys)
        pairs = [(key, rid) for key, rid in zip(keys, rids, strict=True) if rid is not None]
        self.seeks += len(keys)
        self.keys_examined += len(pairs)
        self.done = self.seeks == len(self._ranges.ranges)
        return pairs

    @pausable
    def _next(self, want: int) -> list[tuple[bytes, int]]:
        """Read one chunk, and return its entries that are in bounds."""
        if not self._chunk:
            return self._skip_gaps(want)
        is_contiguous = self._ranges.check is None and len(self._ranges.ranges) == 1
        limit = want if is_contiguous else min(want, self._chunk)
        pairs = self._read(self._low, self._high, self._after, limit)
        self.seeks = self.seeks or 1
        self.done = len(pairs) < limit
        if pairs:
            self._after = pairs[-1]
        if is_contiguous or not pairs:
            self.keys_examined += len(pairs)
            return pairs
        return self._in_bounds(pairs)

    @pausable
    def _skip_gaps(self, want: int) -> list[tuple[bytes, int]]:
        """Seek from gap to gap while the gaps are long. The last chunk was all in one gap."""
        reverse = self._reverse
        run_of = self._ranges.behind if reverse else self._ranges.ahead
        gaps = 0
        while gaps < want and not self.done:
            pairs = self._read(self._low, self._high, self._after, _SHORT_GAP_KEYS)
            if not pairs:
                self.done = True
                break
            is_inside, edge = run_of(pairs[0][0])
            if is_inside or (pairs[-1][0] >= edge) is not reverse:
                self._count_gaps(gaps)
                pairs = pairs[: want - gaps]
                self._after = pairs[-1]
                return self._in_bounds(pairs)
            gaps += 1
            self._seek(edge)
        self._count_gaps(gaps)
        return []

    def _seek(self, edge: bytes) -> None:
        self._low, self._high = (self._low, edge) if self._reverse else (edge, self._high)
        self.done = self.done or self._low >= self._high

    def _count_gaps(self, gaps: int) -> None:
        if self._ranges.check is None:
            self._range_ends += gaps
        else:
            self.keys_examined += gaps
        self.seeks += gaps

    @pausable
    def _read(
        self, low: bytes, high: bytes, after: tuple[bytes, int] | None, limit: int
    ) -> list[tuple[bytes, int]]:
        return self._collection.index_scan(
            self._index, low, high, after=after, reverse=self._reverse, limit=limit
        )

    def _in_bounds(self, pairs: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        """Filter a chunk, and seek past a gap at its end."""
        reverse = self._reverse
        run_of = self._ranges.behind if reverse else self._ranges.ahead
        keys = list(map(_key_of_entry, pairs))
        kept: list[tuple[bytes, int]] = []
        end, count, gaps = 0, len(keys), 0
        while end < count:
            start = end
            is_inside, edge = run_of(keys[start])
            end += 1
            if end < count and (keys[end] >= edge) is reverse:  # the run has a second key
                end = bisect_left(keys, True, end, key=edge.__gt__ if reverse else edge.__le__)
            if is_inside:
                kept += pairs[start:end]
            else:
                gaps += 1
        self.keys_examined += len(kept)
        self._count_gaps(gaps)
        used = end if is_inside else start
        self._chunk = max(_CHUNK_MIN, 2 * used) if used else 0
        if not is_inside:
            self._seek(edge)
        return kept

    @pausable
    def examine_range_ends(self) -> None:
        self.keys_examined += self._range_ends
        # MongoDB's cursor stops at the end of a single range.
        ranges = self._ranges.ranges
        if self.done and self._ids is None and len(ranges) > 1:
            rest = (b"", ranges[0][0]) if self._reverse else (ranges[-1][1], _AFTER_ALL_KEYS)
            self.keys_examined += bool(self._read(*rest, None, 1))

    def counters(self) -> Document:
        return {
            "keysExamined": self.keys_examined,
            "seeks": self.seeks,
            "dupsTested": len(self._seen) + self.dups_dropped,
            "dupsDropped": self.dups_dropped,
        }


def _passed_on(stage: Stage, want: int) -> list[int]:
    """Return the record ids of the next index entries of a stage's child. This never pauses."""
    (child,) = stage.children
    rids = child.entry_ids(want)
    stage.done = child.done
    stage.works += len(rids)
    stage.advanced += len(rids)
    return rids


class Fetch(Stage):
    """Fetches the records of index entries and filters them.

    Args:
        child: The stage that produces index entries.
        collection: The source of the records.
        filter_: The filter to apply.
        trusted: Indexes whose bounds enforce the filter, apart from any residual, while none of
            them is multikey. If this is empty, the whole filter is always applied.
        residual: The rest of the filter, or a function that compiles it, which pays only after
            some documents.
        array_state: A multikey index is trusted too, while this is its `array_state`.

    Attributes:
        warms: Whether to read evicted matches back. A consumer of columns may not need them.
    """

    __slots__ = ("_array_state", "_child", "_filter", "_residual", "_state", "_trusted", "warms")

    def __init__(
        self,
        child: Stage,
        collection: State,
        filter_: Selector | None,
        trusted: tuple[Index, ...] = (),
        residual: Selector | Callable[[], Selector] | None = None,
        array_state: tuple[int, ...] | None = None,
    ) -> None:
        super().__init__(child)
        self._array_state = array_state
        self._child = child
        self._state = collection
        self._filter = filter_
        self._trusted = trusted
        self._residual = residual
        self.warms = True

    @pausable
    def pull(self, want: int) -> list[Record]:
        rids = self._child.entry_ids(want)
        self.done = self._child.done
        return self._fetch(rids)

    @pausable
    def pull_ids(self, want: int) -> list[int] | None:
        if self._selector() is not None:
            return None
        rids = _passed_on(self, want)
        self.docs_examined += len(rids)
        return rids

    @pausable
    def _fetch(self, found: list[int]) -> list[Any]:
        state = self._state
        rids = found if self._filter is None else self._filter.candidates(found)
        self.works += len(found)
        # Compiling the residual may pause, which must not separate the entries from their records.
        selector = None if callable(self._residual) and self._trusted else self._selector()
        if selector is not None and (records := selector.select_ids(rids)) is not None:
            self.docs_examined += len(found)
        else:
            records = state.get_all(rids)
            self.docs_examined += len(records) + len(found) - len(rids)  # MongoDB fetches orphans
            if records and (selector := self._selector()) is not None:
                records = selector.select_fetched(records, self._child)
        if self.warms:
            self._warm(records)
        self.advanced += len(records)
        return records

    @pausable
    def _warm(self, records: list[Record]) -> None:
        """Read evicted records back. If they are scattered, each may cost a block of its own."""
        count = len(records)
        if count <= _SCATTERED_RECORDS or abs(records[-1].rid - records[0].rid) < 4 * count:
            self._state.warm(records)
            return
        for start in range(0, count, _SCATTERED_RECORDS):
            self._state.warm(records[start : start + _SCATTERED_RECORDS])
            pace(8 * _SCATTERED_RECORDS)

    @pausable
    def _selector(self) -> Selector | None:
        """Return the conditions that the fetched records must still be checked against."""
        if not self._trusted or any(
            index.multikey and index.array_state != self._array_state for index in self._trusted
        ):
            return self._filter
        if callable(self._residual):
            if self.docs_examined < _RESIDUAL_DOCUMENTS_MIN:
                return self._filter
            self._residual = self._residual()
        return self._residual

    def counters(self) -> Document:
        return {
            "docsExamined": self.docs_examined,
            "alreadyHasObj": 0,
            **_chunk_skips(self._filter, self._residual),
        }


class CountOwned(Fetch):
    """A `Fetch` for a count whose residual is only the shard filter. Its rows are record ids.

    It reads just the records that the orphan mask lacks, but reports all as MongoDB examines them.
    """

    __slots__ = ()

    @pausable
    def _fetch(self, found: list[int]) -> list[Any]:
        owned: list[int] = []
        if (selector := self._selector()) is not None and selector is self._residual:
            flags = selector.flags_of(rids := found)
            owned = list(compress(rids, map(VISIBLE.__eq__, flags)))
            found = list(compress(found, map(UNKNOWN.__eq__, flags))) if UNKNOWN in flags else []
            self.works += len(rids) - len(found)
            self.docs_examined += len(rids) - len(found)
            self.advanced += len(owned)
            selector.orphans += len(rids) - len(found) - len(owned)
        return owned + [record.rid for record in super()._fetch(found)]


class Covered(Stage):
    """Returns the records of a covered query, without filtering or counting them as examined."""

    __slots__ = ("_state",)

    def __init__(self, child: Stage, collection: State) -> None:
        super().__init__(child)
        self._state = collection

    def pull(self, want: int) -> list[Record]:
        return self._state.get_all(self.pull_ids(want))

    def pull_ids(self, want: int) -> list[int]:
        return _passed_on(self, want)
