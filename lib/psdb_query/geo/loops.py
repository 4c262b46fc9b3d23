"""Spherical polygons and their boundary loops: containment, intersection and distance.

A loop is closed by its last edge, and its interior is on the left. Points on an edge count as
inside. The point-in-polygon test counts how many edges the arc from a known interior point crosses.
Edges are found through an `EdgeIndex`, and holes through a `BoxTree`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from enum import Enum, auto
from itertools import chain, pairwise
from typing import Final

from psdb_base.scheduling.pausing import paced
from psdb_query.geo import boxes, sphere
from psdb_query.geo.boxes import Bounds, BoxTree
from psdb_query.geo.edge_index import Arc, EdgeIndex
from psdb_query.geo.lazy import lazy
from psdb_query.geo.sphere import TOLERANCE, Vector

type _NearEdges = dict[int, list[Arc]]
"""The edges of a polygon that may touch a line, by the line's edge number."""

_REFERENCE_OFFSET: Final = 0.01
_PARALLEL: Final = 1e-9
_VOLUME_ERROR: Final = 4e-15
"""Bounds the rounding error of a triple product of unit vectors."""


class Side(Enum):
    """Where a cap lies relative to a region. One that may touch its boundary is on neither side."""

    INSIDE = auto()
    OUTSIDE = auto()
    BOUNDARY = auto()


class Loop:
    """A closed polyline. The results of its predicates are meaningless unless `is_simple` is true.

    Args:
        vertices: At least three distinct points, without repeating the first.
        normalize: Whether to reverse the loop if its interior exceeds a hemisphere.
    """

    def __init__(self, vertices: list[Vector], *, normalize: bool = True) -> None:
        self.outline = vertices
        self._normalize = normalize

    @lazy
    def vertices(self) -> list[Vector]:
        """The vertices of the `outline`, in the order that has the interior on the left."""
        return self.outline[::-1] if self._normalize and turning(self.outline) < 0 else self.outline

    @lazy
    def index(self) -> EdgeIndex:
        return EdgeIndex([self.vertices[-1], *self.vertices])

    @lazy
    def edges(self) -> list[Arc]:
        return self.index.edges

    @lazy
    def _bound(self) -> tuple[Vector, float] | None:
        return sphere.bounding_cap(self.outline) if self._normalize else None

    @lazy
    def inside(self) -> Vector:
        """A point strictly inside the loop."""
        return self._beside_edge(self._longest_edges[0], 1)

    @lazy
    def outside(self) -> Vector:
        """A point outside the loop."""
        return self._beside_edge(0, -1)

    @lazy
    def bounds(self) -> Bounds:
        """A box that contains the edges and the interior."""
        if self._bound is None:
            return boxes.EVERYWHERE
        # The interior bulges beyond the vertices by no more than the height of the bounding cap.
        return boxes.padded(self.index.bounds, 1 - math.cos(self._bound[1]) + boxes.MARGIN)

    @lazy
    def _longest_edges(self) -> list[int]:
        """The three longest edges, next to which the interior reference points lie."""
        # Angles are computed only for the longest chords, allowing for rounding errors.
        chords = self.index.chords
        shortest = sorted(chords)[-3] - TOLERANCE
        longest = [index for index, chord in enumerate(paced(chords)) if chord >= shortest]
        longest.sort(key=lambda index: -sphere.angle(*self.edges[index]))
        return longest[:3]

    def _anchors(self) -> Iterator[Vector]:
        """Yield interior reference points. The first one is nearly always sufficient."""
        yield self.inside
        for index in self._longest_edges[1:]:
            yield self._beside_edge(index, 1)

    def _beside_edge(self, index: int, side: int) -> Vector:
        """Return a point near the midpoint of an edge, on its left (1) or right (-1)."""
        a, b = self.edges[index]
        at = sphere.middle(a, b)
        room = sphere.distance_to_arc(at, *self.edges[index - 1])
        for other in self.index.near(at, at, room):
            if other != index:
                room = min(room, sphere.distance_to_arc(at, *self.edges[other]))
        offset = side * min(_REFERENCE_OFFSET, room / 4)
        return sphere.unit(
            sphere.linear_combination(at, 1, sphere.unit(sphere.cross(a, b)), offset)
        )

    def side_of(self, center: Vector, radius: float) -> Side:
        """Return where a cap lies."""
        if self._bound is not None:
            distance = sphere.angle(self._bound[0], center)
            if distance - radius > self._bound[1]:
                return Side.OUTSIDE
            if distance + radius < self._inner_radius:
                return Side.INSIDE
        if on_line(center, self.index, radius):
            return Side.BOUNDARY
        return Side.INSIDE if self._encloses(center) else Side.OUTSIDE

    def contains(self, p: Vector) -> bool:
        """Return whether a point is inside or on an edge."""
        if not self._may_contain(p):
            return False
        return self._is_deep_inside(p) or self._encloses(p) or on_line(p, self.index)

    def strictly_contains(self, p: Vector) -> bool:
        """Return whether a point is inside and not on an edge."""
        return self._may_contain(p) and not on_line(p, self.index) and self._encloses(p)

    def is_simple(self) -> bool:
        """Return whether the edges meet only at the vertices that join them."""
        pairs = chain(pairwise(paced(range(len(self.edges)), 8)), self.index.own_pairs())
        return self._is_flat or not any(
            _edges_conflict(self.edges, first, second) for first, second in pairs
        )

    @lazy
    def _is_flat(self) -> bool:
        """Whether the loop runs along one of its edges and back, so that it has no interior.

        MongoDB accepts such a loop, because it perturbs collinear points symbolically.
        """
        chords = self.index.chords
        if sum(chords) > math.pi * max(chords):
            return False
        longest = self.edges[self._longest_edges[0]]
        if any(sphere.distance_to_arc(one, *longest) > TOLERANCE for one in paced(self.vertices)):
            return False
        length = sum(sphere.angle(*edge) for edge in paced(self.edges))
        return length <= 2 * sphere.angle(*longest) + TOLERANCE

    def _may_contain(self, p: Vector) -> bool:
        if self._bound is None:
            return True
        center, radius = self._bound
        return math.dist(center, p) <= radius + boxes.MARGIN and boxes.overlap(self.bounds, p + p)

    def _is_deep_inside(self, p: Vector) -> bool:
        """Return whether a point is in the inscribed cap, which is tested without any edge."""
        return self._bound is not None and sphere.angle(self._bound[0], p) < self._inner_radius

    @lazy
    def _inner_radius(self) -> float:
        assert self._bound is not None
        center = self._bound[0]
        room = min(sphere.distance_to_arc(center, *edge) for edge in paced(self.edges, 3))
        return room - boxes.MARGIN if self._encloses(center) else 0.0

    def _encloses(self, p: Vector) -> bool:
        if self._is_flat:
            return False
        for anchor in self._anchors():
            plane = sphere.cross(anchor, p)
            if sphere.length(plane) > _PARALLEL:
                return self._crossings(anchor, p, plane) % 2 == 0
        return sphere.dot(self.inside, p) > 0

    def _crossings(self, start: Vector, end: Vector, plane: Vector) -> int:
        """Count the edges that an arc crosses. A vertex on the arc counts as being on one side."""
        count = 0
        dot, cross = sphere.dot, sphere.cross
        for index in self.index.near(start, end):
            a, b = self.edges[index]
            left, right = dot(plane, a), dot(plane, b)
            if (left >= 0) == (right >= 0):
                continue
            at = sphere.linear_combination(a, abs(right), b, abs(left))
            if dot(cross(start, at), plane) > 0 and dot(cross(at, end), plane) > 0:
                count += 1
        return count

    def distance(self, p: Vector) -> float:
        """Return the angle from a point to the nearest edge."""
        return sphere.distance_to_line(p, self.edges)


def on_line(p: Vector, line: EdgeIndex, reach: float = TOLERANCE) -> bool:
    """Return whether a point touches a polyline, or is within an angle of it."""
    return any(sphere.distance_to_arc(p, *line.edges[at]) <= reach for at in line.near(p, p, reach))


def turning(vertices: list[Vector]) -> float:
    """Return the sum of a loop's turning angles, which is 2π minus the area on its left."""
    total = 0.0
    ax, ay, az = sphere.cross(vertices[-1], vertices[0])  # the normal of the arriving edge
    for (px, py, pz), (qx, qy, qz) in pairwise(paced([*vertices, vertices[0]], 2)):
        bx, by, bz = py * qz - pz * qy, pz * qx - px * qz, px * qy - py * qx
        x, y, z = ay * bz - az * by, az * bx - ax * bz, ax * by - ay * bx
        turn = math.atan2(math.sqrt(x * x + y * y + z * z), ax * bx + ay * by + az * bz)
        total += turn if x * px + y * py + z * pz >= 0 else -turn
        ax, ay, az = bx, by, bz
    return total


def self_crossing(vertices: list[Vector]) -> tuple[int, int] | None:
    """Return the indexes of two edges at which a loop intersects itself, or None.

    Of several such pairs, the result is the first that a sweep from south to north reaches.
    """
    index = EdgeIndex([*vertices, vertices[0]])
    edges = index.edges
    order = sorted(range(len(edges)), key=lambda at: sphere.arc_heights(*edges[at])[0])
    rank = {at: position for position, at in enumerate(paced(order))}
    for first in paced(order, 20):
        for second in sorted(index.near(*edges[first]), key=rank.__getitem__):
            if rank[second] > rank[first] and _edges_conflict(edges, first, second):
                return min(first, second), max(first, second)
    return None


def _edges_conflict(edges: list[Arc], first: int, second: int) -> bool:
    """Return whether two edges of a loop touch anywhere but at the vertex that joins them."""
    gap = (second - first) % len(edges)
    if gap == 1:
        return _turns_back(edges[first], edges[second])
    if gap == len(edges) - 1:
        return _turns_back(edges[second], edges[first])
    return sphere.arcs_touch(*edges[first], *edges[second])


def _turns_back(edge: Arc, following: Arc) -> bool:
    """Return whether an edge doubles back over the preceding one."""
    a, b = edge
    _, c = following
    first, second = math.dist(a, b), math.dist(b, c)
    if min(first, second) > boxes.MARGIN and math.hypot(first, second) < math.dist(a, c) < 1:
        return False  # the angle is obtuse, as everywhere on a densely sampled curve
    volume = abs(sphere.dot(sphere.cross(a, b), c))
    if volume > boxes.MARGIN * (first + second) + _VOLUME_ERROR:
        return False  # each far endpoint is clear of the other edge's great circle
    return (
        sphere.distance_to_arc(a, b, c) <= TOLERANCE or sphere.distance_to_arc(c, a, b) <= TOLERANCE
    )


class Polygon:
    """An exterior loop with holes."""

    def __init__(self, outer: Loop, holes: tuple[Loop, ...] = ()) -> None:
        self.outer = outer
        self.holes = holes

    @lazy
    def _hole_tree(self) -> BoxTree:
        return BoxTree([hole.bounds for hole in self.holes])

    def _holes_near(self, box: Bounds) -> list[Loop]:
        return [self.holes[at] for at in self._hole_tree.search(box)]

    def _loops_near(self, box: Bounds) -> list[Loop]:
        return [self.outer, *self._holes_near(box)]

    def _holes_at(self, p: Vector) -> Iterable[Loop]:
        return self._holes_near((*p, *p)) if self.holes else ()

    def loops(self) -> Iterator[Loop]:
        """Yield the exterior loop, then the holes."""
        yield self.outer
        yield from self.holes

    def edges(self) -> Iterator[Arc]:
        for loop in self.loops():
            yield from loop.edges

    def contains_point(self, p: Vector) -> bool:
        """Return whether a point is inside or on an edge, including the edge of a hole."""
        if not self.outer.contains(p):
            return False
        return not any(hole.strictly_contains(p) for hole in self._holes_at(p))

    def side_of(self, center: Vector, radius: float) -> Side:
        side = self.outer.side_of(center, radius)
        if side is Side.INSIDE and self.holes:
            for hole in self._holes_near(boxes.padded(center + center, radius)):
                if (found := hole.side_of(center, radius)) is not Side.OUTSIDE:
                    return Side.OUTSIDE if found is Side.INSIDE else found
        return side

    def contains_line(self, line: EdgeIndex) -> bool:
        return all(map(self.contains_point, _samples(line, self._edges_near(line))))

    def contains_polygon(self, other: Polygon) -> bool:
        if not all(self.contains_line(loop.index) for loop in other.loops()):
            return False
        # Each excluded area of this polygon is now entirely inside or outside the other one.
        if other.contains_point(self.outer.outside):
            return False
        holes = self._holes_near(other.outer.bounds)
        return not any(other.contains_point(hole.inside) for hole in holes)

    def touches_line(self, line: EdgeIndex) -> bool:
        """Return whether a line enters the interior or shares an edge in the same direction."""
        near = self._edges_near(line)
        if any(line.edges[at] in edges for at, edges in paced(near.items(), 20)):
            return True
        return any(map(self._has_inside, _samples(line, near)))

    def touches_polygon(self, other: Polygon) -> bool:
        """Return whether the interiors of the polygons overlap."""
        return (
            self._has_inside(other.outer.inside)
            or other._has_inside(self.outer.inside)
            or self._either_is_entered(other)
        )

    def _has_inside(self, p: Vector) -> bool:
        """Return whether a point is strictly inside."""
        if not self.outer.strictly_contains(p):
            return False
        return not any(hole.contains(p) for hole in self._holes_at(p))

    def _either_is_entered(self, other: Polygon) -> bool:
        """Return whether any part of one polygon's boundary is strictly inside the other."""
        ours: dict[Loop, _NearEdges] = {loop: {} for loop in self._loops_near(other.outer.bounds)}
        for line in other._loops_near(self.outer.bounds):
            near: _NearEdges = {}
            for at, loop, edge in self._contacts(line.index):
                near.setdefault(at, []).append(loop.edges[edge])
                ours.setdefault(loop, {}).setdefault(edge, []).append(line.edges[at])
            if any(map(self._has_inside, _samples(line.index, near))):
                return True
        return any(
            other._has_inside(p) for loop, near in ours.items() for p in _samples(loop.index, near)
        )

    def _contacts(self, line: EdgeIndex) -> Iterator[tuple[int, Loop, int]]:
        """Yield an edge number of a line, a loop and its edge number, if the edges may touch."""
        for loop in self._loops_near(line.bounds):
            for at, edge in sorted(line.pairs(loop.index)):
                yield at, loop, edge

    def _edges_near(self, line: EdgeIndex) -> _NearEdges:
        near: _NearEdges = {}
        for at, loop, edge in self._contacts(line):
            near.setdefault(at, []).append(loop.edges[edge])
        return near

    def distance(self, p: Vector) -> float:
        """Return the angle from a point to the polygon, which is 0 for a point inside it."""
        if self.contains_point(p):
            return 0.0
        return min(loop.distance(p) for loop in self.loops())


def _samples(line: EdgeIndex, near: _NearEdges) -> Iterator[Vector]:
    """Yield a point of each part into which a polygon's edges divide a line.

    A run of edges that touch none of the polygon's is entirely inside or outside, so one of its
    endpoints stands for all of it. An edge that the polygon shares is skipped, since it is neither
    strictly inside nor outside.
    """
    yield line.points[0]
    for at, edges in paced(near.items(), 20):
        a, b = line.edges[at]
        if (a, b) in edges or (b, a) in edges:
            continue
        if at - 1 not in near:
            yield a
        yield b
        yield from _midpoints(a, b, edges)


def _midpoints(a: Vector, b: Vector, edges: list[Arc]) -> Iterator[Vector]:
    """Yield the midpoints of the segments into which edges divide an arc."""
    cuts = [a, b]
    for c, d in edges:
        at = sphere.crossing(a, b, c, d)
        if at is not None:
            cuts.append(at)
        if sphere.distance_to_arc(c, a, b) <= TOLERANCE:
            cuts.append(c)
    if len(cuts) > 2:
        cuts.sort(key=lambda point: sphere.angle(a, point))
    for first, second in pairwise(cuts):
        if first != second or first not in (a, b):
            yield sphere.middle(first, second)
