"""The rules that narrow a planned scan to some series, to their ends, or to a range of time.

Each replaces the scan with a subsequence of its rows that has all those that affect the result. The
filter, the sort and the stages run unchanged, so even ties and unsorted results keep their order.

| Switch | Keeps | For |
|---|---|---|
| `seriesEnds` | The first or last matches of series | A `$group`, `distinct`, a sort with a limit |
| `seriesScan` | The ranges of the matching series | Conditions on the metadata and the time |
| `zoneMap` | The zones that may have the times | Conditions on the time, a sort with a limit |

Of these, an ordinary collection has only `seriesEnds`, for a `$group` after a `$sort`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate
from math import inf
from typing import Final
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds import intervals, keys
from psdb_query.bounds.index import Predicates
from psdb_query.bounds.ranges import PREFIX_END
from psdb_query.filters.conditions import can_fail
from psdb_query.sorting import Sorter
from psdb_shardsvr.planning import Plan, nodes, zones
from psdb_shardsvr.planning.broad_scans import entries_of, extraction_cost, scan_cost
from psdb_shardsvr.planning.group_scan import GroupEnds
from psdb_shardsvr.planning.indexes import access_of, ready_indexes, same_collation
from psdb_shardsvr.planning.selected import Selected, in_order_of
from psdb_shardsvr.planning.series import AbandonedError, SeriesScan, Work, is_within
from psdb_shardsvr.planning.stages.column_scan import may_scan_columns
from psdb_shardsvr.planning.stages.scanning import rid_of_entry
from psdb_shardsvr.reads.group_scans import may_be_positional, needs_of
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import component
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

_DOCUMENTS_MIN: Final = 512
"""A smaller collection is scanned so quickly that it keeps its plan."""
_SCANNED_PER_SERIES: Final = 256
_SORTED_PER_SERIES: Final = 16
"""A series costs as much as this many documents that are read as columns, or sorted as rows."""
_SCANNED_PER_FETCH: Final = 128
"""A search may fetch one needless document for this many of the scan that it tries to avoid."""
_SCANNED_PER_RANKED: Final = 64
"""Ranking a record of a zone costs as much as this many documents in a top-k sort of columns."""
_CACHED_PER_FETCH: Final = 96
"""Fetching a record of a series costs as much as scanning this many rows of cached columns."""
_CACHED_PER_RETURNED: Final = 24
"""The same if the read returns all of its matches, which a scan has to fetch too."""
_COLUMN_ROW_BYTES: Final = 64
"""An estimate for the few columns that a query of a series reads."""
_KEYS_PER_FETCH: Final = 16
_JOINED_IDS_MIN: Final = 2048
"""A join counts what its queries examine, and after a scan would decode the whole collection."""
_IDS_MAX: Final = 1 << 19
"""The ids of more records would take much memory."""
_ABOVE_SCANS: Final = (nodes.Count, nodes.Limit, nodes.Project, nodes.Skip, nodes.Sort)
_FORGONE: Final[WeakKeyDictionary[Collection, float]] = WeakKeyDictionary()
"""The fetches that cached columns would have saved each collection, since its last scan."""


@pausable
def narrowed(plan: ReadPlan, page: Callable[[Read], Read | None]) -> ReadPlan:
    """Narrow the scan of a plan if possible. `page` finds a top-k sort behind projections."""
    access, read, collection = plan.planned, plan.read, plan.source.state.collection
    if not collection.is_timeseries and (read.sort is None or needs_of(read) is None):
        return plan
    query, scan = access.query, access.winner
    if collection.count < _DOCUMENTS_MIN or plan.done < read.after_filter:
        return plan
    if type(access) is not Plan or query.hint not in (None, {}) or query.allowed is not None:
        return plan
    while isinstance(scan, _ABOVE_SCANS):
        scan = scan.child
    if not _is_replaceable(plan, scan):
        return plan
    if read.sort is None and not read.is_sliced:
        read = page(read) or read
    search = _Search(access, read, scan)
    better = search.run()
    if better is None or isinstance(better, nodes.CollectionScan):
        plan.source.op.add_examined(search.work.keys, search.work.documents)
    if better is None:
        return plan
    return replace(plan, access=Plan(query, _with_scan(access.winner, better)))


@pausable
def series_length(collection: Collection, path: str) -> int:
    """Return the length of the oldest or newest series if it is long and has the path, or 0."""
    meta = collection.options["timeseries"].get("metaField")
    if meta is None or not is_within(path, [meta]):
        return 0
    samples = [*collection.scan(None, 1), *collection.scan(None, 1, reverse=True)]
    for index in filter(_is_complete, ready_indexes(collection)):
        field, direction = next(iter(index.key_pattern.items()))
        for record in samples if field == meta else ():
            key = component(record.peek().get(meta), direction, index.collation)
            if (length := index.count(key, key + PREFIX_END)) >= _SCANNED_PER_SERIES:
                return length
    return 0


def _is_replaceable(plan: ReadPlan, scan: nodes.Node) -> bool:
    """Return whether the order of a scan can be reproduced, and nothing else depends on it."""
    read, access = plan.read, plan.planned
    if type(scan) is nodes.CollectionScan:
        is_reported = read.context.report_scan and not access.query.collection.is_timeseries
        return not scan.reverse and not is_reported
    if read.sort is None or (access.sorted_by_index and read.is_sliced):
        return False
    if access.has_sorted and not access.sorted_by_index:
        return False
    if not isinstance(scan, nodes.Covered | nodes.Fetch):
        return False
    if not isinstance(scan.child, nodes.IndexScan | nodes.SortMerge):
        return False
    index, *others = scan.indexes_read()
    return not others and _is_complete(index)


def _is_complete(index: Index) -> bool:
    """Return whether an index orders all documents, with one entry for each."""
    if index.kind != "btree" or any(map(may_be_positional, index.key_pattern)):
        return False
    return not (index.multikey or index.sparse or index.partial)


def _with_scan(node: nodes.Node, scan: nodes.Node) -> nodes.Node:
    if isinstance(node, _ABOVE_SCANS):
        return replace(node, child=_with_scan(node.child, scan))
    return scan


class _Search:
    """One attempt to replace the scan of a read."""

    @pausable
    def __init__(self, plan: Plan, read: Read, scan: nodes.Node) -> None:
        self._query = query = plan.query
        self._read, self._scan, self.work = read, scan, Work()
        self._predicates = Predicates(query.filter.tree, query.env)
        self._zone_map = query.collection.zone_map
        options = query.collection.options.get("timeseries", {})
        self._time, self._meta = options.get("timeField"), options.get("metaField")
        self._filtered = query.filter.after_guard.fields
        self._zones: list[int] | None = None
        self._found: dict[tuple[Index, int], SeriesScan] = {}
        self._rows = query.collection.count
        if scan.children:
            self._rows = int(entries_of(query, scan, probes=False))
        elif self._zone_map is not None and "zoneMap" not in read.context.disabled:
            self._zones = zones.zones_of(self._zone_map, self._predicates)
            if self._zones is not None:
                self._rows = min(self._rows, len(self._zones) * self._zone_map.size)

    @pausable
    def run(self) -> nodes.Node | None:
        """Return the node of the first rule that succeeds."""
        query, context = self._query, self._read.context
        rules = (
            ("seriesEnds", self._group_ends),
            ("seriesEnds", self._top_of_series),
            ("seriesScan", self._matching_series),
            ("zoneMap", self._top_of_zones),
            ("zoneMap", self._matching_zones),
        )
        # Only the last rule evaluates the filter in the scan's order, and so fails as that does.
        for name, rule in rules[-1:] if can_fail(query.filter.tree, query.env) else rules:
            self.work.budget = self.work.misses_left = self._rows / _SCANNED_PER_FETCH
            with suppress(AbandonedError):
                if name not in context.disabled and (node := rule()) is not None:
                    context.note_use(name)
                    return node
        return None

    @pausable
    def _series(self, fits: Callable[[list[str], str], bool]) -> SeriesScan:
        """Find the series of an index whose leading fields and next field are suitable."""
        query = self._query
        per_series = _SORTED_PER_SERIES if self._sorts_rows() else _SCANNED_PER_SERIES
        most = min(query.collection.count // per_series, self._rows // _SORTED_PER_SERIES)
        most -= most % (1 << max(0, most.bit_length() - 4))  # a few inserts justify no new attempt
        for index in filter(_is_complete, ready_indexes(query.collection)):
            names = list(index.key_pattern)
            length = next((n for n in range(1, len(names)) if fits(names[:n], names[n])), 0)
            if not length or not same_collation(index.collation, query.collation):
                continue
            if (index, length) not in self._found:
                if (access := access_of(query, index, self._predicates)) is None:
                    continue
                series = SeriesScan(query, access, length, self.work)
                series.find(self._predicates, most)
                self._found[index, length] = series
            return self._found[index, length]
        raise AbandonedError

    @pausable
    def _time_series(self, paths: tuple[str, ...] = ()) -> SeriesScan:
        """Find series that are in the order of time, and have one value at each of some paths."""
        return self._series(
            lambda fields, following: following == self._time and _are_within(paths, fields)
        )

    def _sorts_rows(self) -> bool:
        """Return whether all series are sorted by embedded documents, which columns cannot do."""
        sort = self._read.sort
        if sort is None or self._meta not in sort.paths or not self._filtered <= {self._time}:
            return False
        latest = self._query.collection.scan(None, 1, reverse=True)
        return any(type(record.peek().get(self._meta)) is dict for record in latest)

    @pausable
    def _needs(self) -> tuple[GroupEnds, Sorter | None] | None:
        """Like `needs_of`, also for `distinct`, and for a top-k sort that starts with metadata."""
        read, path = self._read, self._query.distinct
        if path is not None:
            return GroupEnds((path,), 1, 0), None
        if read.sort is None or read.limit is None or read.sort.needs_meta:
            return needs_of(read, self._zone_map)
        if self._meta is None or not is_within(read.sort.parts[0].path, [self._meta]):
            return None
        return GroupEnds((), read.skip + read.limit, 0), None

    @pausable
    def _group_ends(self) -> nodes.Node | None:
        """A group consists of whole series, so its ends are among theirs."""
        read, path = self._read, self._query.distinct
        if (needs := self._needs()) is None:
            return None
        ends, sort = needs[0], read.sort or needs[1]
        if (read.sort and needs[1]) or (ends.last if sort is None else sort.needs_meta):
            return None

        def fits(fields: list[str], following: str) -> bool:
            assert sort is not None
            return _are_within(ends.paths, fields) and _order_within(sort, fields)[0] == following

        is_sorted = read.sort is not None
        series = self._series(fits) if is_sorted else self._time_series(ends.paths)
        *fields, following = list(series.index.key_pattern)[: len(series.descending)]
        if sort is not None and not fits(fields, following):
            return None
        # Unlike an index, `distinct` and a compound key distinguish null from a missing field.
        if (path or len(ends.paths) > 1) and not set(fields).isdisjoint(ends.paths):
            for prefix in paced(series.prefixes, 5):
                if intervals.NULL_KEY in keys.split(prefix, series.descending[:-1]):
                    return None
        self._allow(len(series.prefixes) * (ends.first + ends.last))
        found = [] if is_sorted else self._first_inserted(series)
        if sort is not None:
            ascending = _order_within(sort, fields)[1]
            for prefix in series.prefixes:
                found += series.leading([prefix], ends.first, ascending=ascending)
                if ends.last:
                    found += series.leading([prefix], ends.last, ascending=not ascending)
        return self._selected(found, series.index)

    def _allow(self, count: int) -> None:
        """Add the documents of the result to the budget, unless they are much of the scan."""
        if count * _SORTED_PER_SERIES > self._rows:
            raise AbandonedError
        self.work.budget += 4 * count

    @pausable
    def _first_inserted(self, series: SeriesScan) -> list[Record]:
        """Return the first match of each series in natural order.

        Those determine the order of the groups. The oldest match may have arrived late, but any
        that arrived before it has a time within the bounds of the zones up to its own.
        """
        if (zone_map := self._zone_map) is None or series.descending[-1]:
            raise AbandonedError
        known = zone_map.zones
        self.work.budget += zone_map.size  # each series is read at least to the end of a zone
        firsts = sorted(known)
        highs = dict(zip(firsts, accumulate([known[n].high for n in firsts], max), strict=True))
        found: list[Record] = []
        for prefix in series.prefixes:
            first, end = None, PREFIX_END
            for pairs in series.chunks(prefix):
                self.work.spend(len(pairs) / _KEYS_PER_FETCH)
                for key, rid in sorted(pairs, key=rid_of_entry):
                    if (first is None or rid < first.rid) and (match := series.fetch([(key, rid)])):
                        first, end = match[0], highs.get(zone_map.zone_of(rid), b"") + PREFIX_END
                if pairs[-1][0] >= prefix + end:
                    break
            if first is not None:
                found.append(first)
        return found

    def _top(self) -> tuple[int, bool]:
        """Return the size of a top-k sort that starts with the time, and whether that ascends."""
        read, zone_map = self._read, self._zone_map
        if zone_map is None or read.sort is None or read.limit is None or read.sort.needs_meta:
            raise AbandonedError
        path, ascending = _order_within(read.sort, [])
        if path != zone_map.field:
            raise AbandonedError
        self._allow(count := read.skip + read.limit)
        return count, ascending

    @pausable
    def _top_of_series(self) -> nodes.Node | None:
        if self._meta not in self._filtered and self._filtered - {self._time}:
            return None  # the columns of zones reject documents faster
        count, ascending = self._top()
        series = self._time_series()
        self.work.budget += len(series.prefixes)  # they may all tie
        found = series.leading(series.prefixes, count, ascending=ascending)
        return self._selected(found, series.index)

    @pausable
    def _top_of_zones(self) -> nodes.Node | None:
        if self._zone_map is None or self._scan.children:
            return None
        count, ascending = self._top()
        if count * _SCANNED_PER_RANKED > self._rows:
            return None
        self.work.budget += 8 * self._zone_map.size  # zones are read whole
        found = zones.leading(self._query, self._zones, count, self.work, ascending=ascending)
        return self._selected(found, None)

    @pausable
    def _selected(self, records: list[Record], index: Index | None) -> nodes.Node:
        """Return the node for some matches, in the order of the scan that it replaces."""
        return Selected(in_order_of(self._scan, records), self.work, index, self._scan)

    @pausable
    def _matching_series(self) -> nodes.Node | None:
        query, read, scan = self._query, self._read, self._scan
        if self._zone_map is None or not isinstance(scan, nodes.CollectionScan):
            return None
        if read.limit is not None and read.sort is None:
            return None  # the scan may end at once
        if self._filtered.isdisjoint((self._meta, self._time)):
            return None
        series = self._time_series()
        if query.count and series.is_exact:
            count = series.count(inf)
            if series.is_exact:
                return Selected(range(count), self.work, series.index, scan)
        most = min(self._rows / 2, _IDS_MAX)
        # Only a scan caches columns, so a query that waited for them would fetch each time. As in
        # ski rental, the queries fetch until that has cost as much as extracting the columns.
        repeated, extraction = self._scan_costs()
        forgone = _FORGONE.pop(query.collection, 0)
        try:
            count = series.count(min(repeated + max(0, extraction - forgone), most))
        except AbandonedError:
            if may_scan_columns(query) and has_numpy():  # a short series must not import it
                raise
            count = series.count(most)
        _FORGONE[query.collection] = forgone + max(0, count - repeated)
        rids: set[int] = set()
        for prefix in series.prefixes:
            for pairs in series.chunks(prefix):
                rids.update(map(rid_of_entry, pairs))
        selected = Selected(paced_sorted(rids), self.work, series.index, scan)
        return nodes.Fetch(selected, scan.filter, ())

    def _scan_costs(self) -> tuple[float, float]:
        """Return the cost in fetches of every scan of columns, and that of only the first."""
        query, read = self._query, self._read
        # Each fetch repeats the filter, which doubles its cost, because metadata can be updated.
        share = self._rows / max(1, query.collection.count) / 2
        if read.pipeline is not None and read.pipeline.context.place == "$lookup":
            return max(share * scan_cost(query), _JOINED_IDS_MIN), 0
        if query.collection.count * _COLUMN_ROW_BYTES > COLUMN_BUDGET.bytes_max:
            return share * scan_cost(query), 0
        keeps_all = read.sort is None and all(stage.one_to_one for stage in read.stages)
        returns_matches = keeps_all and read.needed is None
        per_fetch = _CACHED_PER_RETURNED if returns_matches else _CACHED_PER_FETCH
        return self._rows / per_fetch, share * extraction_cost(query)

    @pausable
    def _matching_zones(self) -> nodes.Node | None:
        zone_map, scan = self._zone_map, self._scan
        if zone_map is None or self._zones is None or len(self._zones) == len(zone_map.zones):
            return None
        assert isinstance(scan, nodes.CollectionScan)
        return replace(scan, spans=zones.spans_of(zone_map, self._zones))


def _are_within(paths: tuple[str, ...], fields: list[str]) -> bool:
    return all(is_within(path, fields) for path in paths)


def _order_within(sort: Sorter, fields: list[str]) -> tuple[str | None, bool]:
    """Return the first path of a sort that varies while some fields do not, and if it ascends."""
    varying = (part for part in sort.parts if not is_within(part.path, fields))
    return next(((part.path, part.ascending) for part in varying), (None, True))
