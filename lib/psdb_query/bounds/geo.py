"""Index bounds for geospatial conditions: the cell IDs that may intersect a query region.

A stored shape is indexed under cells of any level. A stored cell that intersects a cell of the
region's covering is either a descendant, and these form one interval of IDs, or an ancestor, of
which there is one per level.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

from bson.int64 import Int64

from psdb_base.documents import order
from psdb_query.bounds.intervals import UNBOUNDED, FieldBounds, Interval, union
from psdb_query.filters import tree
from psdb_query.geo.cells import Cell, ancestor_of, number_of, span_of
from psdb_query.geo.cover import cover_cap, cover_geometry
from psdb_query.geo.grid import Grid
from psdb_query.geo.regions import Cap
from psdb_query.geo.shapes import Geometry

FLAT_CELLS_MAX = 24


def sphere_bounds(node: tree.Node) -> FieldBounds:
    """Return the bounds of a condition on a 2dsphere field."""
    if not isinstance(node, (tree.GeoIntersects, tree.GeoWithin)):
        return UNBOUNDED
    return _covering(node.region) if isinstance(node.region, (Cap, Geometry)) else UNBOUNDED


@lru_cache(maxsize=1)  # the planner asks again for each kind of plan
def _covering(region: Cap | Geometry) -> FieldBounds:
    cells = cover_cap(region) if isinstance(region, Cap) else cover_geometry(region)
    return FieldBounds(cell_intervals(cells), present=True)


def flat_bounds(grid: Grid, node: tree.Node) -> FieldBounds:
    """Return the bounds of a condition on a 2d field."""
    if not isinstance(node, tree.GeoWithin) or isinstance(node.region, Geometry):
        return UNBOUNDED
    spans = [grid.span(square) for square in grid.cover(node.region, FLAT_CELLS_MAX)]
    return FieldBounds(union([span_interval(*span) for span in spans]), present=True)


def cell_intervals(cells: Iterable[Cell]) -> tuple[Interval, ...]:
    """Return the intervals of IDs of the given cells, their descendants and their ancestors."""
    numbers: dict[int, None] = {}
    parts: list[Interval] = []
    for cell in cells:
        parts.append(span_interval(*span_of(cell)))
        for level in range(cell[1] - 1, -1, -1):
            number = number_of(ancestor_of(cell, level))
            if number in numbers:
                break
            numbers[number] = None
    parts += [span_interval(number, number) for number in numbers]
    return union(parts)


def span_interval(low: int, high: int) -> Interval:
    """Return the closed interval of cell IDs from `low` to `high`."""
    return Interval((order.key(Int64(low)), 0), (order.key(Int64(high)), 1), low, high)
