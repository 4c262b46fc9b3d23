"""What a geospatial condition looks for: regions, and the point of a `$near`."""

from __future__ import annotations

import math
from typing import TypeAlias

from msgspec import Struct

from psdb_query.geo import sphere
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import TOUCH, Vector

Flat: TypeAlias = tuple[float, float]


class Box(Struct, frozen=True):
    """`$box`: a rectangle in the plane, edges included."""

    low: Flat
    high: Flat

    def contains_flat(self, point: Flat) -> bool:
        """Tell whether a point of the plane is inside."""
        x, y = point
        return self.low[0] <= x <= self.high[0] and self.low[1] <= y <= self.high[1]


class Circle(Struct, frozen=True):
    """`$center`: a disc in the plane, edge included."""

    centre: Flat
    radius: float

    def contains_flat(self, point: Flat) -> bool:
        """Tell whether a point of the plane is inside."""
        return math.dist(self.centre, point) <= self.radius


class FlatPolygon(Struct, frozen=True):
    """`$polygon`: a polygon in the plane, edges included; the last point joins the first."""

    points: tuple[Flat, ...]

    def contains_flat(self, point: Flat) -> bool:
        """Tell whether a point of the plane is inside.

        Corners and level edges are; of the other edges those that have the inside on their left.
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
    """`$centerSphere`: all within an angle of a point of the sphere."""

    centre: Vector
    radius: float

    def contains(self, geometry: Geometry) -> bool:
        """Tell whether the whole geometry is inside."""
        return geometry.farthest(self.centre) <= self.radius + TOUCH

    def intersects(self, geometry: Geometry) -> bool:
        """Tell whether the geometry has a point inside."""
        return geometry.distance(self.centre) <= self.radius + TOUCH


Region: TypeAlias = Box | Cap | Circle | FlatPolygon | Geometry


class NearPoint(Struct, frozen=True):
    """The point of a `$near` and its limits.

    Args:
        flat: The point as written.
        point: The point on the sphere; None for a distance in the plane.
        unit: What an angle of one radian counts for (metres for GeoJSON, 1 for legacy pairs).
        min_distance: Nothing nearer than this.
        max_distance: Nothing farther than this.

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
        """Whether distances are in metres."""
        return self.unit != 1.0

    def distance(self, geometry: Geometry) -> float | None:
        """Return the distance of a geometry, None if it has none in this system or is beyond."""
        if self.point is None:
            if geometry.flat is None:
                return None
            x, y = self.flat[0] - geometry.flat[0], self.flat[1] - geometry.flat[1]
            found = math.sqrt(x * x + y * y)
        else:
            if not (geometry.points or geometry.lines or geometry.polygons):
                return None
            # Radians as well come from metres, with the last digit that this leaves them.
            metres = geometry.distance(self.point) * sphere.EARTH_RADIUS_METRES
            found = metres if self.is_geojson else metres / sphere.EARTH_RADIUS_METRES
        return found if self.min_distance <= found <= self.max_distance else None


def near_sphere(
    longitude: float, latitude: float, *, metres: bool, least: float = 0.0, most: float = math.inf
) -> NearPoint:
    """Make a point for distances on the sphere, in metres or in radians."""
    unit = sphere.EARTH_RADIUS_METRES if metres else 1.0
    point = sphere.spot(longitude, latitude)
    return NearPoint((longitude, latitude), point, unit, least, most)
