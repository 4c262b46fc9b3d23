"""Cell coverings: a small set of cells whose union contains a shape on the sphere.

A covering may be larger than the shape but never smaller. It starts with the cells of the shape's
bounding rectangles. These are subdivided, largest first, until the cell limit is reached. Cells
entirely inside the shape are not subdivided. Each cell passes only the parts of the shape that may
touch it to its children, so a small cell is tested against few edges.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, pairwise
from typing import Any, Final

from msgspec import Struct, field
from msgspec.structs import replace

from psdb_base.scheduling.pausing import paced
from psdb_query.geo import sphere
from psdb_query.geo.cells import CELL_RADII, ROOTS, Cell, cells_around, center_of, children_of
from psdb_query.geo.edge_index import Arc
from psdb_query.geo.loops import Polygon
from psdb_query.geo.regions import Cap
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import Vector

CELLS_MAX: Final = 24
"""The default maximum number of cells in a covering."""
FINEST: Final = 23
"""The finest level used in coverings. Its cells are about one meter wide."""
_SLACK: Final = 1e-8
"""The angle by which a covering extends beyond its shape, because touching counts as a match."""
_PIECE_EDGES: Final = 24

INSIDE: Final = object()
"""Marks a cell that lies entirely inside the shape."""

type ClippedShape = Any
"""The part of a shape that may touch a cell: None, `INSIDE`, or a shape-specific value."""

type Clip = Callable[[Vector, float, ClippedShape], ClippedShape]
"""Maps a cell's center and radius, and the parent's clipped shape, to the cell's clipped shape."""


def cover(clip: Clip, whole: ClippedShape, cells_max: int, start: Iterable[Cell]) -> list[Cell]:
    """Return cells whose union contains a shape.

    Args:
        clip: Computes the part of the shape that may touch a cell.
        whole: The entire shape, which is clipped to the first cells.
        cells_max: The maximum number of cells. The six root cells may exceed it.
        start: Disjoint cells whose union contains the shape.
    """
    done: list[Cell] = []
    queue: deque[tuple[Cell, ClippedShape]] = deque()

    def add(cells: Iterable[tuple[Cell, ClippedShape]]) -> None:
        for cell, part in cells:
            if part is INSIDE:
                done.append(cell)
            else:
                queue.append((cell, part))

    add(_touched(clip, start, whole))
    while queue:
        cell, part = queue.popleft()
        if cell[1] >= FINEST:
            done.append(cell)
            continue
        room = max(1, cells_max - len(done) - len(queue))
        smaller = list(islice(_touched(clip, children_of(cell), part), room + 1))
        if len(smaller) > room:
            done.append(cell)
        else:
            add(smaller)
    return done


def _touched(
    clip: Clip, cells: Iterable[Cell], part: ClippedShape
) -> Iterator[tuple[Cell, ClippedShape]]:
    """Yield the cells that may touch a shape, each with its part of the shape."""
    for cell in cells:
        kept = clip(center_of(cell), CELL_RADII[cell[1]], part)
        if kept is not None:
            yield cell, kept


def cover_cap(cap: Cap, cells_max: int = CELLS_MAX) -> list[Cell]:
    """Cover a spherical cap."""
    middle, reach = cap.center, cap.radius + _SLACK

    def clip(center: Vector, radius: float, part: ClippedShape) -> ClippedShape:
        distance = sphere.angle(middle, center)
        if distance > reach + radius:
            return None
        return INSIDE if distance + radius <= reach else part

    return cover(clip, cap, cells_max, cells_around([[middle]], reach, cells_max, FINEST))


class _Primitives(Struct):
    """The parts of a geometry that may touch a cell."""

    points: list[Vector] = field(default_factory=list)
    arcs: list[Arc] = field(default_factory=list)
    polygons: list[tuple[Polygon, list[Arc]]] = field(default_factory=list)


def cover_geometry(
    geometry: Geometry, cells_max: int = CELLS_MAX, *, is_rough: bool = False
) -> list[Cell]:
    """Cover points, lines and polygons.

    A rough covering, which suits an index, is subdivided only if it starts with the whole sphere.
    """
    outlines = replace(geometry, lines=tuple(_pieces(geometry.lines))).outlines()
    start = ROOTS if geometry.strict else cells_around(outlines, _SLACK, cells_max, FINEST)
    if is_rough and start is not ROOTS:
        return list(start)
    primitives = _Primitives(
        list(geometry.points),
        [arc for line in paced(geometry.lines) for arc in pairwise(line)],
        [(polygon, list(polygon.edges())) for polygon in geometry.polygons],
    )
    return cover(_clip_primitives, primitives, cells_max, start)


def _pieces(lines: Iterable[tuple[Vector, ...]]) -> Iterator[tuple[Vector, ...]]:
    """Split long lines, because a diagonal one leaves most of its bounding rectangle empty."""
    for line in paced(lines):
        for start in paced(range(0, max(1, len(line) - 1), _PIECE_EDGES)):
            yield line[start : start + _PIECE_EDGES + 1]


def _clip_primitives(center: Vector, radius: float, primitives: _Primitives) -> ClippedShape:
    near, reach = _Primitives(), radius + _SLACK
    for polygon, arcs in primitives.polygons:
        edges = _arcs_within(arcs, center, reach)
        if edges:
            near.polygons.append((polygon, edges))
        elif polygon.contains_point(center):
            return INSIDE
    near.points = [point for point in primitives.points if sphere.angle(center, point) <= reach]
    near.arcs = _arcs_within(primitives.arcs, center, reach)
    return near if near.points or near.arcs or near.polygons else None


def _arcs_within(arcs: list[Arc], center: Vector, reach: float) -> list[Arc]:
    """Return the arcs within an angle of a point. The chord to one endpoint decides most cases."""
    chord = 2 * math.sin(reach / 2)
    dist = math.dist
    return [
        arc
        for arc in paced(arcs, 3)
        if (gap := dist(center, arc[0]) - chord) < -_SLACK
        or (gap <= dist(*arc) + _SLACK and sphere.distance_to_arc(center, *arc) <= reach)
    ]
