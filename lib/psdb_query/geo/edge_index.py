"""A bounding volume hierarchy over the edges of a polyline, to avoid comparing all pairs of edges.

A node covers a run of consecutive edges. It is bounded by an axis-aligned box and, as in a strip
tree, by a slab parallel to its longest edge. The slab separates long diagonal edges that lie side
by side, whose boxes overlap. Nodes are split when a search first reaches them.

Invariant: a search returns every edge that touches the target. It may return others, so the caller
applies the exact predicates of `sphere` to the result.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import compress, count, pairwise, repeat
from operator import le, sub
from typing import Final, NamedTuple

from psdb_base.scheduling.pausing import pace, paced
from psdb_query.geo.boxes import MARGIN, Bounds, around, overlap
from psdb_query.geo.sphere import Vector

type Arc = tuple[Vector, Vector]

type _Plane = tuple[float, float, float, float]
"""The unit normal of an arc's great circle, and the distance within which points may touch it."""

_LEAF_EDGES: Final = 16
_SCANNED_EDGES: Final = 256
"""Up to this many edges, testing each against an arc or a point beats descending the tree."""
_ROUNDING: Final = 4e-15
"""Bounds the error of a cross product. Divided by its length, it bounds the error of the normal."""
_SQUARED_CHORD_MAX: Final = 3.9
"""The endpoints of a longer arc are nearly antipodal. Such an arc is never pruned."""


def _plane_of(a: Vector, b: Vector) -> _Plane:
    (ax, ay, az), (bx, by, bz) = a, b
    if ax * bx + ay * by + az * bz < 1 - _SQUARED_CHORD_MAX / 2:
        return 0.0, 0.0, 0.0, 2.0
    x, y, z = ay * bz - az * by, az * bx - ax * bz, ax * by - ay * bx
    size = math.hypot(x, y, z)
    if size == 0:
        return 0.0, 0.0, 0.0, MARGIN
    return x / size, y / size, z / size, MARGIN + _ROUNDING / size


def _on_one_side(plane: _Plane, a: Vector, b: Vector, margin: float) -> bool:
    """Return whether an arc stays farther than `margin` from a plane."""
    x, y, z, thickness = plane
    margin += thickness
    first = x * a[0] + y * a[1] + z * a[2]
    if first > margin:
        return x * b[0] + y * b[1] + z * b[2] > margin
    return first < -margin and x * b[0] + y * b[1] + z * b[2] < -margin


class _EdgeTable(NamedTuple):
    """The data that nodes are built from. They do not refer to the index, to avoid a cycle."""

    points: Sequence[Vector]
    chords: list[float]
    planes: list[_Plane]
    margins: list[float]


class _Node:
    """The bounds of the edges from `start` up to, but not including, `stop`."""

    __slots__ = (
        "_children", "_table", "bounds", "high", "low", "margin", "normal", "points", "start",
        "stop",
    )  # fmt: skip

    def __init__(self, table: _EdgeTable, start: int, stop: int) -> None:
        pace(stop - start)
        self._table, self.start, self.stop = table, start, stop
        self._children: tuple[_Node, _Node] | None = None
        self.points = points = table.points[start : stop + 1]
        chords = table.chords[start:stop]
        longest = max(chords)
        self.margin = max(table.margins[start:stop])
        # An arc is its chord scaled outward, and it bulges by at most a quarter of chord squared.
        bulge = longest * longest / 4
        self.bounds = around(points, bulge + self.margin)
        x, y, z, _ = table.planes[start + chords.index(longest)]
        self.normal = x, y, z
        heights = [x * px + y * py + z * pz for px, py, pz in paced(points)]
        scale = 1 / math.sqrt(1 - min(bulge, _SQUARED_CHORD_MAX / 4))
        self.low = min(0.0, *heights) * scale - self.margin
        self.high = max(0.0, *heights) * scale + self.margin

    @property
    def edges(self) -> range:
        return range(self.start, self.stop)

    def children(self) -> tuple[_Node, _Node]:
        if self._children is None:
            middle = (self.start + self.stop) // 2
            self._children = (
                _Node(self._table, self.start, middle),
                _Node(self._table, middle, self.stop),
            )
        return self._children

    def slab_excludes(self, points: Sequence[Vector], margin: float) -> bool:
        """Return whether a polyline stays on one side of the slab, farther away than `margin`."""
        pace(len(points) // 4)
        x, y, z = self.normal
        heights = [x * px + y * py + z * pz for px, py, pz in points]
        return min(heights) > self.high + margin or max(heights) < self.low - margin


class EdgeIndex:
    """The edges of a polyline of at least two points. Edge `i` joins points `i` and `i + 1`."""

    def __init__(self, points: Sequence[Vector]) -> None:
        self.points = points
        self.edges: list[Arc] = list(pairwise(points))
        self.chords = [math.dist(a, b) for a, b in paced(self.edges)]
        self.planes = [_plane_of(a, b) for a, b in paced(self.edges, 3)]
        margins = [plane[3] for plane in self.planes]
        # An arc lies within the ball that has its chord as a diameter.
        self._middles = [
            ((ax + bx) / 2, (ay + by) / 2, (az + bz) / 2)
            for (ax, ay, az), (bx, by, bz) in paced(self.edges)
        ]
        self._radii = [
            chord / 2 + margin for chord, margin in zip(self.chords, margins, strict=True)
        ]
        self._root = _Node(
            _EdgeTable(points, self.chords, self.planes, margins), 0, len(self.edges)
        )

    @property
    def bounds(self) -> Bounds:
        return self._root.bounds

    def near(self, a: Vector, b: Vector, reach: float = 0.0) -> list[int]:
        """Return the edges that may be within `reach` of an arc, or of a point if `a == b`."""
        if a == b and len(self.edges) <= _SCANNED_EDGES:
            gaps = map(sub, map(math.dist, repeat(a), self._middles), self._radii)
            return list(compress(count(), map(le, gaps, repeat(reach))))
        if len(self.edges) <= _LEAF_EDGES:
            return list(range(len(self.edges)))
        plane = _plane_of(a, b)
        if len(self.edges) <= _SCANNED_EDGES:
            return self._meeting(plane, reach)
        margin = plane[3] + reach
        box = around((a, b), math.dist(a, b) ** 2 / 4 + margin)
        found: list[int] = []
        stack = [self._root]
        while stack:
            node = stack.pop()
            if not overlap(node.bounds, box) or node.slab_excludes((a, b), margin):
                continue
            if node.stop - node.start <= _LEAF_EDGES:
                found += [
                    at for at in node.edges if not _on_one_side(self.planes[at], a, b, margin)
                ]
            elif not _plane_excludes(plane, node.bounds, reach):
                stack += reversed(node.children())
        return found

    def _meeting(self, plane: _Plane, reach: float) -> list[int]:
        """Return the edges that may be within `reach` of a great circle."""
        pace(len(self.edges) // 4)
        x, y, z, thickness = plane
        high = thickness + reach + self._root.margin
        low = -high
        heights = [x * px + y * py + z * pz for px, py, pz in self.points]
        return [
            at
            for at, (first, second) in enumerate(pairwise(heights))
            if (first <= high or second <= high) and (first >= low or second >= low)
        ]

    def pairs(self, other: EdgeIndex) -> Iterator[tuple[int, int]]:
        """Yield the pairs of an edge of this polyline and an edge of `other` that may touch."""
        for first, second in _close_leaves(self._root, other._root):
            yield from self._touching(other, first, second, -len(self.edges))

    def own_pairs(self) -> Iterator[tuple[int, int]]:
        """Yield the pairs `(i, j)` of edges that may touch and are not consecutive, with i < j."""
        for first, second in _close_leaves(self._root, self._root, ordered=True):
            yield from self._touching(self, first, second, 2)

    def _touching(
        self, other: EdgeIndex, first: _Node, second: _Node, gap: int
    ) -> list[tuple[int, int]]:
        """Return the pairs `(i, j)` of two leaves' edges that may touch, with j >= i + gap."""
        middles, radii, edges, planes = self._middles, self._radii, self.edges, self.planes
        other_middles, other_radii, dist = other._middles, other._radii, math.dist
        return [
            (i, j)
            for i in first.edges
            for j in range(max(second.start, i + gap), second.stop)
            if dist(middles[i], other_middles[j]) <= radii[i] + other_radii[j]
            and not _on_one_side(planes[i], *other.edges[j], other.planes[j][3])
            and not _on_one_side(other.planes[j], *edges[i], planes[i][3])
        ]


def _plane_excludes(plane: _Plane, box: Bounds, reach: float) -> bool:
    """Return whether a box stays farther than `reach` from a plane."""
    x, y, z, thickness = plane
    x0, y0, z0, x1, y1, z1 = box
    center = x * (x0 + x1) + y * (y0 + y1) + z * (z0 + z1)
    extent = abs(x) * (x1 - x0) + abs(y) * (y1 - y0) + abs(z) * (z1 - z0)
    return (abs(center) - extent) / 2 > thickness + reach


def _close_leaves(
    first: _Node, second: _Node, *, ordered: bool = False
) -> Iterator[tuple[_Node, _Node]]:
    """Yield the pairs of leaves whose bounds overlap, by descending both trees together.

    With `ordered`, both roots are the same node and each pair is yielded once, in edge order.
    """
    stack = [(first, second)]
    while stack:
        pace(20)
        first, second = stack.pop()
        sizes = first.stop - first.start, second.stop - second.start
        joined = ordered and first.stop >= second.start
        if not joined and _separated(first, second):
            continue
        if max(sizes) <= _LEAF_EDGES:
            yield first, second
        elif ordered and first is second:
            left, right = first.children()
            stack += (left, left), (left, right), (right, right)
        elif sizes[0] >= sizes[1]:
            stack += [(child, second) for child in first.children()]
        else:
            stack += [(first, child) for child in second.children()]


def _separated(first: _Node, second: _Node) -> bool:
    if not overlap(first.bounds, second.bounds):
        return True
    # A slab test takes time linear in the points, so it is skipped for the much larger node.
    for slab, tested in (first, second), (second, first):
        if len(tested.points) <= 4 * len(slab.points):
            if slab.slab_excludes(tested.points, tested.margin):
                return True
    return False
