"""GeoJSON shapes in the plane of longitude and latitude.

Search draws an edge as a straight line in that plane. The geospatial query operators draw a
geodesic instead, so `psdb_query.geo` would give other results.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from itertools import pairwise
from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import paced
from psdb_query.geo.geojson import on_sphere
from psdb_query.search.arrays import Array
from psdb_query.search.options import NUMBER_TYPES
from psdb_query.search.slices import pace_elements

type Point = tuple[float, float]

_EARTH_MEAN_RADIUS_METERS: Final = 6_371_008.7714
_PAIRS_PER_BLOCK: Final = 100_000
_VERTICES_MAX: Final = 100_000
_HEADER: Final = struct.Struct("4d?7x")


class InvalidShapeError(Exception):
    """A value is not valid GeoJSON. A stored one is skipped, and one in a query is an error."""


class Shape:
    """Points, lines or polygons.

    Attributes:
        edges: One row `x1, y1, x2, y2` per edge. A point is an edge of length zero.
        has_area: Whether the edges are the rings of polygons.
    """

    def __init__(self, edges: Array, bounds: tuple[float, ...], *, has_area: bool) -> None:
        self.edges = edges
        self.has_area = has_area
        self._bounds = bounds

    def encode(self) -> bytes:
        return _HEADER.pack(*self._bounds, self.has_area) + self.edges.tobytes()

    def covers(self, points: Array) -> Array:
        """Return which points, given as rows, are in the shape or on its boundary."""
        west, south, east, north = self._bounds
        xs, ys = points[:, 0], points[:, 1]
        near = np.flatnonzero((xs >= west) & (xs <= east) & (ys >= south) & (ys <= north))
        covered = np.zeros(len(points), bool)
        covered[near] = self._test(_covered if self.has_area else _on_edge, points[near])
        return covered

    def intersects(self, other: Shape) -> bool:
        if not self._is_near(other):
            return False
        for outer, inner in ((self, other), (other, self)):
            if outer.covers(inner.edges.reshape(-1, 2)).any():
                return True
        return bool(self._test(_crosses, other.edges).any())

    def contains(self, other: Shape) -> bool:
        if not self._is_near(other) or (other.has_area and not self.has_area):
            return False
        if not self.covers(other._samples()).all():
            return False
        if self.has_area and self._test(_crosses, other.edges).any():
            return False
        # The other polygon may surround a hole of this one.
        return not (other.has_area and other._test(_interior, self._samples()).any())

    def _samples(self) -> Array:
        """Return the endpoints and the midpoint of each edge."""
        starts, ends = self.edges[:, :2], self.edges[:, 2:]
        return np.concatenate((starts, ends, (starts + ends) / 2))

    def _is_near(self, other: Shape) -> bool:
        a, b = self._bounds, other._bounds
        return bool(a[0] <= b[2] and b[0] <= a[2] and a[1] <= b[3] and b[1] <= a[3])

    def _test(self, test: Callable[[Array, Array], Array], rows: Array) -> Array:
        """Apply a test of rows against all edges, in blocks of bounded size."""
        results = np.zeros(len(rows), bool)
        block = max(1, _PAIRS_PER_BLOCK // len(self.edges))
        for start in range(0, len(rows), block):
            part = rows[start : start + block]
            results[start : start + block] = test(self.edges.T[:, None, :], part.T[:, :, None])
            pace_elements(4 * len(part) * len(self.edges))
        return results


# In these tests, the first axis selects a coordinate, the second a row and the third an edge.
def _side(edges: Array, points: Array) -> Array:
    """Return 1 if a point is left of an edge, -1 if it is to the right, or else 0."""
    x1, y1, x2, y2 = edges
    cross = (x2 - x1) * (points[1] - y1) - (y2 - y1) * (points[0] - x1)
    return np.where(np.abs(cross) <= 1e-12 * (np.abs(x2 - x1) + np.abs(y2 - y1)), 0, np.sign(cross))  # type: ignore[no-any-return]


def _on_edge(edges: Array, points: Array) -> Array:
    (x1, y1, x2, y2), (x, y) = edges, points
    between = ((x - x1) * (x - x2) <= 0) & ((y - y1) * (y - y2) <= 0)
    return np.asarray((between & (_side(edges, points) == 0)).any(axis=1))


def _enclosed(edges: Array, points: Array) -> Array:
    """Count the edges that cross a ray from each point to the east."""
    y1, y2, y = edges[1], edges[3], points[1]
    crossing = ((y1 > y) != (y2 > y)) & ((_side(edges, points) > 0) == (y2 > y1))
    return np.asarray(crossing.sum(axis=1) % 2 == 1)


def _covered(edges: Array, points: Array) -> Array:
    return _enclosed(edges, points) | _on_edge(edges, points)


def _interior(edges: Array, points: Array) -> Array:
    return _enclosed(edges, points) & ~_on_edge(edges, points)


def _crosses(edges: Array, others: Array) -> Array:
    """Return which of the other edges cross an edge at a point that is not an endpoint."""
    first = _side(edges, others[:2]) * _side(edges, others[2:]) < 0
    second = _side(others, edges[:2]) * _side(others, edges[2:]) < 0
    return np.asarray((first & second).any(axis=1))


def meters_from(origin: Point, points: Array) -> Array:
    """Return the great-circle distances to points that are given as rows."""
    longitude, latitude = np.radians(origin)
    longitudes, latitudes = np.radians(points.T)
    haversine = (
        np.sin((latitudes - latitude) / 2) ** 2
        + np.cos(latitude) * np.cos(latitudes) * np.sin((longitudes - longitude) / 2) ** 2
    )
    return np.asarray(2 * _EARTH_MEAN_RADIUS_METERS * np.arcsin(np.sqrt(np.minimum(haversine, 1))))


def _point(value: Any) -> Point:
    if type(value) is not list or len(value) not in (2, 3):
        raise InvalidShapeError("must have positions of a longitude and a latitude")
    if any(type(number) not in NUMBER_TYPES for number in value) or not on_sphere(*value[:2]):
        raise InvalidShapeError("must have longitudes in [-180..180] and latitudes in [-90..90]")
    return float(value[0]), float(value[1])


def _elements(value: Any, minimum: int = 1) -> list[Any]:
    if type(value) is not list or len(value) < minimum:
        raise InvalidShapeError(f"must have an array of at least {minimum} coordinates")
    return value


_NESTING: Final = {
    "LineString": 0,
    "MultiLineString": 1,
    "MultiPoint": 1,
    "MultiPolygon": 2,
    "Point": 0,
    "Polygon": 1,
}
"""The levels of arrays around each point, line or ring."""


def parse_shape(value: Any) -> Shape:
    """Parse a GeoJSON object. Raises InvalidShapeError if it is malformed."""
    kind = value.get("type") if type(value) is dict else None
    if type(kind) is not str or kind not in _NESTING:
        raise InvalidShapeError(f"must be a GeoJSON object of type [{', '.join(_NESTING)}]")
    parts = [value.get("coordinates")]
    for _ in range(_NESTING[kind]):
        parts = [inner for part in parts for inner in _elements(part)]
    has_area = kind.endswith("Polygon")
    if kind.endswith("Point"):
        parts = [[part, part] for part in parts[: _VERTICES_MAX + 1]]
    if sum(len(_elements(part, 4 if has_area else 2)) for part in parts) > _VERTICES_MAX:
        raise InvalidShapeError(f"cannot have more than {_VERTICES_MAX} positions")
    paths = [[_point(position) for position in paced(part, 3)] for part in paced(parts, 3)]
    if has_area and any(path[0] != path[-1] for path in paths):
        raise InvalidShapeError("must have rings whose first and last positions are equal")
    edges = np.array([(*a, *b) for path in paths for a, b in pairwise(path)])
    xs, ys = edges[:, ::2], edges[:, 1::2]
    return Shape(edges, (xs.min(), ys.min(), xs.max(), ys.max()), has_area=has_area)


def decode_shape(encoded: bytes) -> Shape:
    *bounds, has_area = _HEADER.unpack_from(encoded)
    edges = np.frombuffer(encoded, offset=_HEADER.size).reshape(-1, 4)
    return Shape(edges, tuple(bounds), has_area=has_area)
