"""The operands of geospatial conditions: query regions and the query point of `$near`."""

from __future__ import annotations

import math

from msgspec import Struct

from psdb_query.geo import sphere
from psdb_query.geo.loops import Side
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import TOLERANCE, Vector

type Flat = tuple[float, float]


class Box(Struct, frozen=True):
    """`$box`: a rectangle in the plane, edges included."""

    low: Flat
    high: Flat

    def contains_flat(self, point: Flat) -> bool:
        x, y = point
        return self.low[0] <= x <= self.high[0] and self.low[1] <= y <= self.high[1]


class Circle(Struct, frozen=True):
    """`$center`: a disk in the plane, including its boundary."""

    center: Flat
    radius: float

    def contains_flat(self, point: Flat) -> bool:
        (x, y), (cx, cy), radius = point, self.center, self.radius
        # On an axis, `center + radius` is on the rim even if subtracting the center rounds up.
        if x == cx:
            return cy - radius <= y <= cy + radius
        if y == cy:
            return cx - radius <= x <= cx + radius
        return math.dist(self.center, point) <= radius


class FlatPolygon(Struct, frozen=True):
    """`$polygon`: a polygon in the plane, edges included; the last point joins the first."""

    points: tuple[Flat, ...]

    def contains_flat(self, point: Flat) -> bool:
        """Return whether a point is inside, by ray casting.

        Vertices and horizontal edges count as inside. Other edges do if the interior is to their
        left.
        """
        x, y = point
        inside = False
        x1, y1 = self.points[0]
        for x2, y2 in (*self.points[1:], self.points[0]):
            if point in ((x1, y1), (x2, y2)) or (y1 == y2 == y and min(x1, x2) <= x <= max(x1, x2)):
                return True
            if min(y1, y2) < y <= max(y1, y2) and x <= max(x1, x2):
                if x1 == x2 == x:
                    return True
                if x1 == x2 or x <= (y - y1) * (x2 - x1) / (y2 - y1) + x1:
                    inside = not inside
            x1, y1 = x2, y2
        return inside


class Cap(Struct, frozen=True):
    """`$centerSphere`: a spherical cap, the points within an angle of a center."""

    center: Vector
    radius: float

    def side_of(self, center: Vector, radius: float) -> Side:
        gap = sphere.angle(self.center, center) - self.radius
        return Side.BOUNDARY if abs(gap) <= radius else Side.OUTSIDE if gap > 0 else Side.INSIDE

    def contains(self, geometry: Geometry) -> bool:
        return geometry.farthest(self.center) <= self.radius + TOLERANCE

    def intersects(self, geometry: Geometry) -> bool:
        return geometry.distance(self.center) <= self.radius + TOLERANCE


type Region = Box | Cap | Circle | FlatPolygon | Geometry


class NearPoint(Struct, frozen=True):
    """The query point of `$near` and its distance limits.

    Attributes:
        flat: The coordinates as written.
        point: The point on the sphere, or None if distances are planar.
        unit: The distance for one radian: the Earth's radius in meters for GeoJSON, otherwise 1.
    """

    flat: Flat
    point: Vector | None
    unit: float
    min_distance: float = 0.0
    max_distance: float = math.inf

    @property
    def spherical(self) -> bool:
        """Whether distances are measured on the sphere."""
        return self.point is not None

    @property
    def is_geojson(self) -> bool:
        """Whether distances are in meters."""
        return self.unit != 1.0

    def distance(self, geometry: Geometry) -> float | None:
        """Return the distance to a geometry, or None if it is undefined or outside the limits."""
        if self.point is not None:
            is_empty = not (geometry.points or geometry.lines or geometry.polygons)
            return None if is_empty else self.distance_of_angle(geometry.distance(self.point))
        if geometry.flat is None:
            return None
        x, y = self.flat[0] - geometry.flat[0], self.flat[1] - geometry.flat[1]
        found = math.sqrt(x * x + y * y)
        return found if self.min_distance <= found <= self.max_distance else None

    def distance_of_angle(self, angle: float) -> float | None:
        """Return the spherical distance for an angle, or None if it is outside the limits."""
        # Radians are derived from meters too, so that the rounding matches MongoDB's.
        meters = angle * sphere.EARTH_RADIUS_METERS
        found = meters if self.is_geojson else meters / sphere.EARTH_RADIUS_METERS
        return found if self.min_distance <= found <= self.max_distance else None


def near_sphere(
    longitude: float,
    latitude: float,
    *,
    meters: bool,
    min_distance: float = 0.0,
    max_distance: float = math.inf,
) -> NearPoint:
    """Return a query point for spherical distances, in meters or in radians."""
    unit = sphere.EARTH_RADIUS_METERS if meters else 1.0
    point = sphere.distance_origin(longitude, latitude)
    return NearPoint((longitude, latitude), point, unit, min_distance, max_distance)
