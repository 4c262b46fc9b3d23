"""Hierarchical cells for 2dsphere indexes: a quadtree on each face of a cube, similar to S2.

A point is projected from the center of the sphere onto a face of the enclosing cube. Its two
angles, each between -45° and 45°, are mapped to the range 0 to 1. Cells of one level are therefore
similar in size (their radii differ by a factor of at most 1.5), and their edges are great circles.
A cell ID consists of the face (3 bits), two bits per level, a one bit and trailing zeros. The IDs
of a cell's descendants form an interval around its own ID, and its ancestors are found by dropping
bits.

Invariants: a point's leaf cell lies within every cell that contains the point, and `CELL_RADII`
never underestimates.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from psdb_base.scheduling.pausing import paced
from psdb_query.geo import sphere
from psdb_query.geo.sphere import Vector

LEVEL_MAX: Final = 30
"""The level of leaf cells, which are about one centimeter wide."""

type Cell = tuple[int, int, int, int]
"""Face, level, and the two coordinates within the face, each less than `2 ** level`."""

ROOTS: Final[tuple[Cell, ...]] = tuple((face, 0, 0, 0) for face in range(6))

CELL_RADII: Final = tuple(1.3 * 2.0**-level for level in range(LEVEL_MAX + 1))
"""For each level, an upper bound on the angle from a cell's center to any of its points."""

_SIDE: Final = 1 << LEVEL_MAX
_TO_UNIT: Final = 4 / math.pi
_EIGHTH_TURN: Final = math.pi / 4
_QUARTER_TURN: Final = math.pi / 2
_HALF_WIDTHS: Final = tuple(_EIGHTH_TURN * 2.0**-level for level in range(LEVEL_MAX + 1))
_SMALL_ANGLE: Final = 0.3
_PROJECTED_RADIUS_MAX: Final = 0.15
"""A cap of this radius lies in the hemisphere of each face that it may touch."""
_OTHER_AXES: Final = (1, 2), (0, 2), (0, 1)
_SIGN: Final = 1 << 63
_WRAP: Final = 1 << 64


def _spread(value: int) -> int:
    return sum((value >> bit & 1) << (2 * bit) for bit in range(10))


_SPREAD: Final = tuple(_spread(value) for value in range(1024))


def interleave(i: int, j: int) -> int:
    """Return the Morton code of two 32-bit numbers, with the bits of `i` in the odd positions."""
    low, high = _SPREAD, 1023
    return (
        (low[i & high] | low[i >> 10 & high] << 20 | low[i >> 20 & high] << 40
         | low[i >> 30] << 60) << 1
        | low[j & high] | low[j >> 10 & high] << 20 | low[j >> 20 & high] << 40 | low[j >> 30] << 60
    )  # fmt: skip


def signed(number: int) -> int:
    """Reinterpret an unsigned 64-bit integer as signed."""
    return number - _WRAP if number >= _SIGN else number


def leaf_of(p: Vector) -> Cell:
    """Return the leaf cell that contains a point."""
    x, y, z = p
    ax, ay, az = abs(x), abs(y), abs(z)
    if ax >= ay and ax >= az:
        face, u, v = (0 if x > 0 else 3), y / ax, z / ax
    elif ay >= az:
        face, u, v = (1 if y > 0 else 4), x / ay, z / ay
    else:
        face, u, v = (2 if z > 0 else 5), x / az, y / az
    return face, LEVEL_MAX, min(_leaf_at(u), _SIDE - 1), min(_leaf_at(v), _SIDE - 1)


def _leaf_at(tangent: float) -> int:
    return int((math.atan(tangent) * _TO_UNIT + 1) / 2 * _SIDE)


def cells_around(
    outlines: Iterable[Sequence[Vector]], margin: float, cells_max: int, finest: int
) -> Sequence[Cell]:
    """Return cells of one level that contain all within `margin` of each outline's convex hull.

    The result is `ROOTS` if an outline is too large to be projected onto the faces.
    """
    rectangles: list[tuple[int, int, int, int, int]] = []
    for outline in paced(outlines, 10):
        cap = sphere.bounding_cap(outline)
        if cap is None or cap[1] + margin > _PROJECTED_RADIUS_MAX:
            return ROOTS
        rectangles += _rectangles(outline, margin, cap[0], cap[1] + margin)
    widest = max((max(i1 - i0, j1 - j0) for _, i0, i1, j0, j1 in paced(rectangles)), default=0)
    shift = max(LEVEL_MAX - finest, (widest // math.isqrt(cells_max)).bit_length())
    found = [
        (face, LEVEL_MAX - shift, i, j)
        for face, i0, i1, j0, j1 in paced(rectangles, 2)
        for i in range(i0 >> shift, (i1 >> shift) + 1)
        for j in range(j0 >> shift, (j1 >> shift) + 1)
    ]
    return coarsened(found, cells_max)


def coarsened(cells: Sequence[Cell], cells_max: int) -> list[Cell]:
    """Replace cells of one level by their ancestors, until at most `cells_max` or roots remain."""
    found: set[Cell] = set()
    shift = 0
    for face, level, i, j in paced(cells):
        found.add((face, level - shift, i >> shift, j >> shift))
        while len(found) > cells_max and shift < level:
            found, shift = {(f, at - 1, u >> 1, v >> 1) for f, at, u, v in found}, shift + 1
    return sorted(found)


def _rectangles(
    points: Sequence[Vector], margin: float, center: Vector, radius: float
) -> Iterator[tuple[int, int, int, int, int]]:
    """Yield each face that a hull may touch, with the ranges of its two leaf coordinates.

    The projection maps arcs to straight lines, so the extremes of a hull are among its points.
    """
    # Near a face, each of the two angles changes less than twice as fast as the point moves.
    reach = int(2 * margin / _QUARTER_TURN * _SIDE) + 2
    least = max(map(abs, center)) - 2 * radius  # a face has the points whose axis is the largest
    for axis, (u, v) in enumerate(_OTHER_AXES):
        if abs(center[axis]) >= least:
            us = [p[u] / abs(p[axis]) for p in paced(points)]
            vs = [p[v] / abs(p[axis]) for p in paced(points)]
            i0, i1 = max(_leaf_at(min(us)) - reach, 0), min(_leaf_at(max(us)) + reach, _SIDE - 1)
            j0, j1 = max(_leaf_at(min(vs)) - reach, 0), min(_leaf_at(max(vs)) + reach, _SIDE - 1)
            if i0 <= i1 and j0 <= j1:
                yield axis if center[axis] > 0 else axis + 3, i0, i1, j0, j1


def center_of(cell: Cell) -> Vector:
    face, level, i, j = cell
    size = 1 << level
    u = math.tan(((2 * i + 1) / size - 1) / _TO_UNIT)
    v = math.tan(((2 * j + 1) / size - 1) / _TO_UNIT)
    main = 1.0 if face < 3 else -1.0
    axis = face % 3
    if axis == 0:
        return sphere.unit((main, u, v))
    if axis == 1:
        return sphere.unit((u, main, v))
    return sphere.unit((u, v, main))


def children_of(cell: Cell) -> tuple[Cell, ...]:
    face, level, i, j = cell
    level, i, j = level + 1, 2 * i, 2 * j
    return (face, level, i, j), (face, level, i, j + 1), (face, level, i + 1, j), (
        face, level, i + 1, j + 1,
    )  # fmt: skip


def ancestor_of(cell: Cell, level: int) -> Cell:
    face, cell_level, i, j = cell
    return face, level, i >> (cell_level - level), j >> (cell_level - level)


def number_of(cell: Cell) -> int:
    """Return a cell's ID as a signed 64-bit integer."""
    face, level, i, j = cell
    rest = 2 * (LEVEL_MAX - level)
    return signed(face << 61 | interleave(i, j) << (rest + 1) | 1 << rest)


def span_of(cell: Cell) -> tuple[int, int]:
    """Return the smallest and largest ID among a cell and its descendants."""
    number = number_of(cell)
    reach = (1 << 2 * (LEVEL_MAX - cell[1])) - 1
    return number - reach, number + reach


class CellDistances:
    """Lower bounds on the angle from one point to cells.

    A cell is the intersection of two wedges, each between two planes through the center of the
    sphere. The distance to a wedge needs one sine, and is a tight bound for nearby cells.
    """

    def __init__(self, point: Vector) -> None:
        self._point = point
        self._faces: list[tuple[float, float, float, float]] = []
        for face in range(6):
            u, v = (value for axis, value in enumerate(point) if axis != face % 3)
            main = point[face % 3] if face < 3 else -point[face % 3]
            self._faces.append(
                (math.atan2(u, main), math.hypot(u, main), math.atan2(v, main), math.hypot(v, main))
            )

    def nearest(self, cell: Cell) -> float:
        face, level, i, j = cell
        u_angle, u_radius, v_angle, v_radius = self._faces[face]
        half = _HALF_WIDTHS[level]
        u_gap = abs((2 * i + 1) * half - _EIGHTH_TURN - u_angle) - half
        v_gap = abs((2 * j + 1) * half - _EIGHTH_TURN - v_angle) - half
        # These are the sines of the distances, which are smaller than the distances themselves.
        u_bound = u_radius * math.sin(u_gap) if u_gap < _QUARTER_TURN else u_radius
        v_bound = v_radius * math.sin(v_gap) if v_gap < _QUARTER_TURN else v_radius
        bound = max(0.0, u_bound, v_bound)
        if bound > _SMALL_ANGLE:
            return max(bound, sphere.angle(self._point, center_of(cell)) - CELL_RADII[level])
        return bound
