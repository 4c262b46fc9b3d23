"""Spherical geometries made of points, lines and polygons, with their spatial predicates."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import chain, pairwise

from msgspec import Struct

from psdb_base.scheduling.pausing import paced
from psdb_query.geo import boxes, sphere
from psdb_query.geo.boxes import Bounds, BoxTree
from psdb_query.geo.edge_index import EdgeIndex
from psdb_query.geo.lazy import lazy
from psdb_query.geo.loops import Polygon, Side, on_line
from psdb_query.geo.sphere import TOLERANCE, Vector

type _Primitive = Vector | EdgeIndex | Polygon


class Geometry(Struct, frozen=True, dict=True):
    """A stored or query shape, decomposed into primitives on the sphere.

    Attributes:
        lines: Polylines of at least two points each.
        flat: The coordinates as written, if the shape is a single point.
        strict: Whether winding order determines a polygon's interior, regardless of its size.
    """

    points: tuple[Vector, ...] = ()
    lines: tuple[tuple[Vector, ...], ...] = ()
    polygons: tuple[Polygon, ...] = ()
    flat: tuple[float, float] | None = None
    strict: bool = False

    @lazy
    def _indexed(self) -> tuple[list[_Primitive], BoxTree]:
        primitives = self._primitives()
        return primitives, BoxTree([_bounds_of(primitive) for primitive in primitives])

    @lazy
    def cap(self) -> tuple[Vector, float] | None:
        """The center and radius of a bounding cap, or None if the geometry may be large."""
        return None if self.strict else sphere.bounding_cap(self.vertices)

    @lazy
    def vertices(self) -> list[Vector]:
        return list(chain.from_iterable(self.outlines()))

    def outlines(self) -> list[Sequence[Vector]]:
        """Return the vertices of each primitive, without those of holes."""
        exteriors = [polygon.outer.outline for polygon in self.polygons]
        return [*zip(self.points), *self.lines, *exteriors]

    def _primitives(self) -> list[_Primitive]:
        return [*self.points, *map(EdgeIndex, paced(self.lines, 20)), *self.polygons]

    def _near(self, other: _Primitive) -> list[_Primitive]:
        """Return the primitives of this geometry that may touch `other`."""
        primitives, tree = self._indexed
        if len(primitives) == 1 and type(other) is tuple:
            return primitives  # the common case, in which the test costs less than the search
        return [primitives[at] for at in tree.search(_bounds_of(other))]

    def side_of(self, center: Vector, radius: float) -> Side:
        """Return where a cap lies. It is inside only if it is within one polygon."""
        primitives, tree = self._indexed
        if len(primitives) > 1:
            primitives = [primitives[at] for at in tree.search(boxes.around([center], radius))]
        found = Side.OUTSIDE
        for primitive in paced(primitives, 10):
            if isinstance(primitive, Polygon):
                if (side := primitive.side_of(center, radius)) is Side.INSIDE:
                    return side
                found = side if side is Side.BOUNDARY else found
            elif (
                sphere.angle(primitive, center) <= radius
                if isinstance(primitive, tuple)
                else on_line(center, primitive, radius)
            ):
                found = Side.BOUNDARY
        return found

    def contains(self, other: Geometry) -> bool:
        """Return whether each primitive of `other` lies within one polygon of this geometry."""
        for inner in paced(other._primitives(), 20):
            for outer in self._near(inner):
                if isinstance(outer, Polygon) and _contains(outer, inner):
                    break
            else:
                return False
        return True

    def intersects(self, other: Geometry) -> bool:
        return any(
            _touch(first, second)
            for second in paced(other._primitives(), 20)
            for first in self._near(second)
        )

    def distance(self, p: Vector) -> float:
        """Return the angle from a point to the nearest point of this geometry."""
        best = math.inf
        for point in self.points:
            best = min(best, sphere.angle(p, point))
        for line in self.lines:
            best = min(best, sphere.distance_to_line(p, pairwise(line)))
        for polygon in self.polygons:
            best = min(best, polygon.distance(p))
        return best

    def farthest(self, p: Vector) -> float:
        """Return the angle from a point to the farthest point of this geometry."""
        return math.pi - self.distance(sphere.opposite(p))


def _bounds_of(primitive: _Primitive) -> Bounds:
    if isinstance(primitive, tuple):
        return boxes.padded((*primitive, *primitive), boxes.MARGIN)
    return primitive.outer.bounds if isinstance(primitive, Polygon) else primitive.bounds


def _contains(polygon: Polygon, inner: _Primitive) -> bool:
    if isinstance(inner, tuple):
        return polygon.contains_point(inner) and not _is_cut_off(inner, polygon)
    if isinstance(inner, EdgeIndex):
        return polygon.contains_line(inner)
    return polygon.contains_polygon(inner)


def _is_cut_off(p: Vector, other: _Primitive) -> bool:
    """Return whether a point touches a primitive only from the other side of the antimeridian."""
    if not sphere.is_on_antimeridian(p):
        return False
    if isinstance(other, tuple):
        return sphere.is_across_antimeridian(p, [other])
    lines = [loop.index for loop in other.loops()] if isinstance(other, Polygon) else [other]
    edges = [line.edges[at] for line in lines for at in line.near(p, p)]
    ends = [end for edge in edges if sphere.distance_to_arc(p, *edge) <= TOLERANCE for end in edge]
    return bool(ends) and sphere.is_across_antimeridian(p, ends)


def _touch(first: _Primitive, second: _Primitive) -> bool:
    for point, other in ((first, second), (second, first)):
        if isinstance(point, tuple) and _is_cut_off(point, other):
            return False
    if isinstance(second, Polygon):
        return _touches_polygon(first, second)
    if isinstance(first, Polygon):
        return _touches_polygon(second, first)
    if isinstance(first, tuple):
        if isinstance(second, tuple):
            return sphere.angle(second, first) <= TOLERANCE
        return on_line(first, second)
    if isinstance(second, tuple):
        return on_line(second, first)
    return any(sphere.arcs_touch(*second.edges[i], *first.edges[j]) for i, j in second.pairs(first))


def _touches_polygon(primitive: _Primitive, polygon: Polygon) -> bool:
    if isinstance(primitive, tuple):
        return polygon.contains_point(primitive)
    if isinstance(primitive, EdgeIndex):
        return polygon.touches_line(primitive)
    return polygon.touches_polygon(primitive)
