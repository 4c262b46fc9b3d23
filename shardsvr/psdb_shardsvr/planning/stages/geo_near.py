"""Nearest-neighbor search for `$near` and `$geoNear`: best-first over the cells of an index.

A priority queue orders cells by a lower bound on their distance from the query point. The search
pops the nearest cell. If the cell has few index entries, it computes the distances of their
documents; otherwise it enqueues the cell's four children. A document is returned once no queued
cell can contain a nearer one, so only the area around the results is examined.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterable
from functools import lru_cache
from itertools import filterfalse, islice
from typing import Any, Final, Protocol

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_query.bounds.geo import span_interval
from psdb_query.bounds.index import IndexBounds
from psdb_query.bounds.intervals import FieldBounds
from psdb_query.bounds.ranges import PREFIX_END, FieldEncoding, key_ranges
from psdb_query.geo import cells, grid, sphere
from psdb_query.geo.regions import NearPoint
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import IndexScan, Selector, Stage, check_index
from psdb_store.indexes.geo import check_in_grid
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.field_reader import FieldReader
from psdb_store.records.record import Record

_OUT_OF_GRID: Final = 16433
SPLIT_THRESHOLD: Final = 12
"""A cell with more index entries than this is subdivided."""
_WORK_MIN: Final = 256
"""The work that one pull may do, since even the first result needs a descent through the cells."""
_LOOKAHEAD_DIVISOR: Final = 4
"""A search measures this part of the documents that it has examined at once, which is cheaper."""
_SCAN_KEYS: Final = 256
"""The batch size for entries that cannot be subdivided: one location, or shapes of one size."""
_CACHED_CELLS: Final = 4096
"""Every search descends through the same few large cells."""
_span_of: Final = lru_cache(_CACHED_CELLS)(cells.span_of)


class BoundedIndex(Protocol):
    """An index with the bounds of a query; `psdb_shardsvr.planning.indexes.Access` is one."""

    @property
    def index(self) -> Index: ...

    @property
    def bounds(self) -> IndexBounds: ...

    @property
    def columns(self) -> tuple[FieldEncoding, ...]: ...


class Space(Protocol):
    """The cell hierarchy of a geospatial index, with distances from the query point."""

    @property
    def roots(self) -> Iterable[Any]:
        """The top-level cells, which together cover the whole space."""

    def nearest(self, cell: Any) -> float:
        """Return a lower bound on the distance to any point in a cell."""

    def farthest(self, cell: Any) -> float:
        """Return an upper bound on the distance to any point in a cell."""

    def children(self, cell: Any) -> Iterable[Any]:
        """Return the children of a cell; a leaf has none."""

    def span(self, cell: Any) -> tuple[int, int]:
        """Return the range of cell ids of a cell and all its descendants."""

    def own_span(self, cell: Any) -> tuple[int, int] | None:
        """Return the id range of the cell alone, or None if only leaves have entries."""


class OnSphere:
    """The cells of a 2dsphere index. Distances are in the unit of the `$near` predicate."""

    roots = cells.ROOTS

    def __init__(self, near: NearPoint) -> None:
        assert near.point is not None
        self._point, self._unit = near.point, near.unit
        self._nearest = cells.CellDistances(near.point).nearest

    def nearest(self, cell: cells.Cell) -> float:
        return (self._nearest(cell) - sphere.TOLERANCE) * self._unit

    def farthest(self, cell: cells.Cell) -> float:
        angle = sphere.angle(self._point, cells.center_of(cell))
        return (angle + cells.CELL_RADII[cell[1]] + sphere.TOLERANCE) * self._unit

    def children(self, cell: cells.Cell) -> Iterable[cells.Cell]:
        return cells.children_of(cell) if cell[1] < cells.LEVEL_MAX else ()

    def span(self, cell: cells.Cell) -> tuple[int, int]:
        return _span_of(cell)

    def own_span(self, cell: cells.Cell) -> tuple[int, int]:
        """Return the cell's id as a range: shapes can be indexed under non-leaf cells."""
        number = cells.number_of(cell)
        return number, number


class InPlane:
    """The cells of a 2d index, with planar or spherical distances."""

    roots = (grid.ROOT,)

    def __init__(self, near: NearPoint, index_grid: grid.Grid) -> None:
        self._near, self._grid = near, index_grid
        if near.point is None:
            check_in_grid(_OUT_OF_GRID, index_grid, near.flat, near.flat)

    def nearest(self, cell: grid.Square) -> float:
        near, box = self._near, self._grid.box(cell)
        if near.point is None:
            return grid.flat_distance(near.flat, box)
        return grid.sphere_distance(near.point, box) * near.unit

    def farthest(self, cell: grid.Square) -> float:
        near, box = self._near, self._grid.box(cell)
        if near.point is None:
            return grid.flat_reach(near.flat, box)
        return grid.sphere_reach(near.point, box) * near.unit

    def children(self, cell: grid.Square) -> Iterable[grid.Square]:
        return grid.children_of(cell) if cell[0] < self._grid.bits else ()

    def span(self, cell: grid.Square) -> tuple[int, int]:
        return self._grid.span(cell)

    def own_span(self, cell: grid.Square) -> tuple[int, int] | None:  # noqa: ARG002
        """Return None, because points are indexed under leaf cells only."""
        return None


class NearTarget(Struct, frozen=True):
    """The parameters of a nearest-neighbor search.

    Args:
        access: The index, with the bounds on its other fields.
        path, field: The geospatial field, and its position in the key pattern.
        space: The index's cell hierarchy.
        min_distance, max_distance: The range of distances to return.
        distance: Computes a document's distance, or None if it has no geometry in that range.
    """

    access: BoundedIndex
    path: str
    field: int
    space: Space
    min_distance: float
    max_distance: float
    distance: Callable[[Document], float | None]


def _key_prefix(target: NearTarget) -> bytes | None:
    """Return the key bytes before the cell id, if the bounds fix those and nothing else."""
    fields, at = target.access.bounds.fields, target.field
    if not all(part.is_full for part in fields[at + 1 :]):
        return None
    before = key_ranges(fields[:at], target.access.columns[:at])
    return before.ranges[0][0] if before.points == at and len(before.ranges) == 1 else None


@lru_cache(_CACHED_CELLS)
def _key_range(span: tuple[int, int]) -> tuple[bytes, bytes]:
    """Return the range of encoded keys for a range of cell ids."""
    if span[0] == span[1]:
        key = _key_of(span[0])
        return key, key + PREFIX_END
    # The ids just outside a span have few significant bits, and so are cheap to encode.
    return _key_of(span[0] - 1) + PREFIX_END, _key_of(span[1] + 1)


def _key_of(number: int) -> bytes:
    rounded = float(number)
    return order.key(rounded if rounded == number else number)


class Nearest(Stage):
    """The GEO_NEAR stage: returns records in order of increasing distance."""

    __slots__ = (
        "_collection",
        "_field_reader",
        "_filter",
        "_floor",
        "_found",
        "_measured",
        "_prefix",
        "_queue",
        "_seen",
        "_sequence",
        "_target",
        "cells",
    )  # fmt: skip

    def __init__(self, query: Query, target: NearTarget, selector: Selector | None) -> None:
        super().__init__()
        self._collection = collection = query.state
        fields = [target.path.partition(".")[0]]
        self._field_reader = FieldReader(collection, fields, query.filter.context.uses)
        self._target = target
        self._filter = selector
        # The latest state needs no visibility checks, so its index can be read directly.
        self._prefix = _key_prefix(target) if type(collection) is Collection else None
        self._sequence = 0
        self._floor = -math.inf  # the distance of the last result
        self._queue: list[tuple[float, int, Any]] = []
        self._measured: list[tuple[float, int, Record]] = []
        self._found: list[int] = []  # the entries of expanded cells, until they are measured
        self._seen: set[int] = set()
        self.cells = 0
        for root in target.space.roots:
            self._enqueue(root)

    def _enqueue(self, cell: Any) -> None:
        target = self._target
        nearest = target.space.nearest(cell)
        if nearest > target.max_distance:
            return
        if not target.min_distance or target.space.farthest(cell) >= target.min_distance:
            self._sequence += 1
            heapq.heappush(self._queue, (nearest, self._sequence, cell))

    def pull(self, want: int) -> list[Record]:
        """Do about `want` units of work and return the records whose rank is now certain."""
        check_index(self._collection, self._target.access.index)
        rows: list[Record] = []
        budget = max(want, _WORK_MIN)
        while budget > 0 and len(rows) < want:
            limit = self._queue[0][0] if self._queue else math.inf
            if self._measured and self._measured[0][0] <= limit:
                distance, rid, record = heapq.heappop(self._measured)
                if (current := self._collection.get(rid)) is record:
                    self._floor = distance
                    rows.append(record)
                elif current is not None:
                    self._rank([current])
                continue
            if not self._queue:
                self.done = True
                break
            budget -= self._advance(budget)
        self.advanced += len(rows)
        return rows

    def _advance(self, budget: int) -> int:
        """Measure the documents of the nearest cell, or of several. Return the work done."""
        work, lookahead = 0, self.docs_examined // _LOOKAHEAD_DIVISOR
        while self._queue and work < budget and (not work or len(self._found) < lookahead):
            nearest, _sequence, cell_or_scan = heapq.heappop(self._queue)
            if isinstance(cell_or_scan, IndexScan):
                work += self._continue_scan(nearest, cell_or_scan)
            else:
                work += self._expand(nearest, cell_or_scan)
        if rids := list(filterfalse(self._seen.__contains__, dict.fromkeys(self._found))):
            self._seen.update(rids)
            self._collection.warm(records := self._collection.get_all(rids))
            self.docs_examined += len(records)
            self._rank(records)
        self._found.clear()
        return work

    def _expand(self, nearest: float, cell: Any) -> int:
        """Collect the entries of a cell, or enqueue its children. Return the work done."""
        space = self._target.space
        self.cells += 1
        found = self._first_entries(space.span(cell))
        work = len(found) + 1
        if len(found) > SPLIT_THRESHOLD:
            children = space.children(cell)
            span: tuple[int, int] | None = None
            if not children:
                span = space.span(cell)
            elif self._target.access.index.multikey:  # otherwise only leaf cells have entries
                span = space.own_span(cell)
            found = [] if span is None else self._first_entries(span)
            if span is not None and len(found) > SPLIT_THRESHOLD:
                found = []
                work += self._continue_scan(nearest, self._scan(span))
            for part in children:
                self._enqueue(part)
        self._found += found
        self.works += work
        return work

    def _first_entries(self, span: tuple[int, int]) -> list[int]:
        """Return the record ids in a range of cell ids, up to one more than `SPLIT_THRESHOLD`."""
        prefix = self._prefix
        found: list[int] = []
        if prefix is None:
            scan = self._scan(span)
            while not scan.done and len(found) <= SPLIT_THRESHOLD:
                found += [rid for _, rid in scan.pull(SPLIT_THRESHOLD + 1 - len(found))]
            self.keys_examined += scan.keys_examined
            return found
        low, high = _key_range(span)
        rids = self._target.access.index.rids(prefix + low, prefix + high)
        found += islice(rids, SPLIT_THRESHOLD + 1)
        self.keys_examined += len(found)
        return found

    def _continue_scan(self, nearest: float, scan: IndexScan) -> int:
        """Collect the next batch of a scan, and requeue the scan if it has more entries."""
        before = scan.keys_examined
        self._found += [rid for _, rid in scan.pull(_SCAN_KEYS)]
        if not scan.done:
            self._sequence += 1
            heapq.heappush(self._queue, (nearest, self._sequence, scan))
        work = scan.keys_examined - before
        self.keys_examined += work
        return work + 1

    def _scan(self, span: tuple[int, int]) -> IndexScan:
        """Return a scan of the index entries in a range of cell ids."""
        access = self._target.access
        fields = list(access.bounds.fields)
        fields[self._target.field] = FieldBounds((span_interval(*span),))
        ranges = key_ranges(fields, access.columns)
        return IndexScan(self._collection, access.index, ranges)

    def _rank(self, records: list[Record]) -> None:
        """Queue the matching records, but none that a write has moved nearer than a result."""
        measured = map(self._target.distance, self._field_reader.documents(records))
        distances = {
            record: distance
            for record, distance in zip(records, measured, strict=True)
            if distance is not None and distance >= self._floor
        }
        for record in distances if self._filter is None else self._filter.select(list(distances)):
            heapq.heappush(self._measured, (distances[record], record.rid, record))

    def counters(self) -> Document:
        return {
            "keysExamined": self.keys_examined,
            "docsExamined": self.docs_examined,
            "cellsExamined": self.cells,
        }
