"""Spherical geometries made of points, lines and polygons, with their spatial predicates."""

from __future__ import annotations

import math
from itertools import pairwise

from msgspec import Struct

from psdb_query.geo import sphere
from psdb_query.geo.loops import Polygon
from psdb_query.geo.sphere import TOUCH, Vector


class Geometry(Struct, frozen=True):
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

    def contains(self, other: Geometry) -> bool:
        """Return whether each primitive of `other` lies within one polygon of this geometry."""
        return (
            all(any(p.contains_point(x) for p in self.polygons) for x in other.points)
            and all(any(p.contains_line(x) for p in self.polygons) for x in other.lines)
            and all(any(p.contains_polygon(x) for p in self.polygons) for x in other.polygons)
        )

    def intersects(self, other: Geometry) -> bool:
        return (
            any(self._touches_point(point) for point in other.points)
            or any(self._touches_line(line) for line in other.lines)
            or any(self._touches_polygon(polygon) for polygon in other.polygons)
        )

    def _touches_point(self, point: Vector) -> bool:
        return (
            any(sphere.angle(point, candidate) <= TOUCH for candidate in self.points)
            or any(_on_line(point, line) for line in self.lines)
            or any(polygon.contains_point(point) for polygon in self.polygons)
        )

    def _touches_line(self, line: tuple[Vector, ...]) -> bool:
        return (
            any(_on_line(point, line) for point in self.points)
            or any(_lines_touch(line, candidate) for candidate in self.lines)
            or any(polygon.touches_line(line) for polygon in self.polygons)
        )

    def _touches_polygon(self, polygon: Polygon) -> bool:
        return (
            any(polygon.contains_point(point) for point in self.points)
            or any(polygon.touches_line(line) for line in self.lines)
            or any(polygon.touches_polygon(candidate) for candidate in self.polygons)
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


def _line_distance(p: Vector, line: tuple[Vector, ...]) -> float:
    pairs = pairwise(line)
    return min(sphere.distance_to_arc(p, a, b) for a, b in pairs)


def _on_line(p: Vector, line: tuple[Vector, ...]) -> bool:
    return _line_distance(p, line) <= TOUCH


def _lines_touch(first: tuple[Vector, ...], second: tuple[Vector, ...]) -> bool:
    return any(
        sphere.arcs_touch(a, b, c, d) for a, b in pairwise(first) for c, d in pairwise(second)
    )
