"""Searches in the zone map of a time series, which serve conditions and sorts on its time."""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter
from typing import Final

from psdb_base.documents import order
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import pace, paced, pausable
from psdb_query.bounds.index import IndexField, Predicates, index_bounds
from psdb_query.bounds.ranges import FieldEncoding, key_ranges
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.execution import PULL_MAX
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.series import AbandonedError, Work
from psdb_store.records.record import Record
from psdb_store.records.zone_map import Zone, ZoneMap

_GAP_ZONES_MIN: Final = 16
"""Scanning the columns of fewer zones costs less than starting another batch after them."""
_GROWTH: Final = 4
_SEARCHED_SHARE: Final = 8
"""A search for the first matches gives up after this fraction of the zones."""


@pausable
def zones_of(zone_map: ZoneMap, predicates: Predicates) -> list[int] | None:
    """Return the zones that may have matches, or None if the filter does not bound the time."""
    bounds = index_bounds(predicates, [IndexField(zone_map.field)])
    if not bounds.is_useful or not (ranges := key_ranges(bounds.fields, [FieldEncoding()]).ranges):
        return None
    zones = zone_map.overlapping(ranges[0][0], ranges[-1][1])
    if len(ranges) == 1:
        return zones
    known = zone_map.zones.copy()

    def overlaps(zone: Zone) -> bool:
        low, _ = ranges[bisect_right(ranges, zone.low, key=itemgetter(1))]
        return low <= zone.high

    return [first for first in paced(zones) if overlaps(known[first])]


@pausable
def spans_of(zone_map: ZoneMap, zones: list[int], *, is_exact: bool = False) -> tuple[range, ...]:
    """Return ranges of record ids that cover some zones, which are in natural order."""
    gap = 1 if is_exact else _GAP_ZONES_MIN * zone_map.size
    spans: list[list[int]] = []
    for first in paced(zones):
        if not spans or first - spans[-1][1] >= gap:
            spans.append([first, first])
        spans[-1][1] = first + zone_map.size
    return tuple(range(start, stop) for start, stop in spans)


@pausable
def leading(
    query: Query, zones: list[int] | None, count: int, work: Work, *, ascending: bool
) -> list[Record]:
    """Return the first `count` matches by time and their ties. Raises `AbandonedError`.

    It scans the zones in the order of their bounds, until no other can have an earlier match.
    """
    zone_map = query.collection.zone_map
    assert zone_map is not None
    known = zone_map.zones.copy()
    rank = bytes if ascending else order.descending
    unread = paced_sorted([
        (rank(zone.low if ascending else zone.high), first)
        for first in paced(known if zones is None else zones)
        if (zone := known.get(first)) is not None
    ])  # fmt: skip
    size, left = 1, _GROWTH + len(unread) // _SEARCHED_SHARE
    found: list[tuple[bytes, Record]] = []
    while unread:
        if (len(unread) if len(found) >= count else min(size, len(unread))) > left:
            raise AbandonedError
        chosen = {first for _, first in unread[:size]}
        unread, left, size = unread[size:], left - size, _GROWTH * size
        for record in paced(_matches(query, zone_map, chosen, work), 5):
            if (time := zone_map.time_of(record)) is None:
                raise AbandonedError
            found.append((rank(time), record))
        if len(found) >= count:
            last = paced_sorted([time for time, _ in found])[count - 1]
            found = [pair for pair in found if pair[0] <= last]
            unread = [pair for pair in unread if pair[0] <= last]
        elif found:  # about as many zones as will complete the result
            size = min(size, size * count // (_GROWTH * len(found)))
    return [record for _, record in found]


@pausable
def _matches(query: Query, zone_map: ZoneMap, chosen: set[int], work: Work) -> list[Record]:
    spans = spans_of(zone_map, sorted(chosen), is_exact=True)
    scan = nodes.CollectionScan(None, spans=spans).open(query)
    found: list[Record] = []
    while not scan.done:
        before, records = scan.docs_examined, scan.pull(PULL_MAX)
        work.documents += scan.docs_examined - before
        # After deletions, a scan can pass the end of a span. Another round reads those records.
        records = [one for one in records if zone_map.zone_of(one.rid) in chosen]
        work.spend(len(records))
        found += work.hold(records)
        pace(PULL_MAX)
    return found
