"""Vector arithmetic for points and great-circle arcs on the unit sphere.

A point is a unit vector `(x, y, z)`. An arc is the shorter great-circle path between two points
that are neither equal nor antipodal. Angles are in radians.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import repeat
from typing import Final

from psdb_base.scheduling.pausing import paced

type Vector = tuple[float, float, float]

EARTH_RADIUS_METERS: Final = 6_378_100.0
"""The radius that MongoDB uses to convert angles to meters."""

TOLERANCE: Final = 1e-9
"""Points closer than this angle (six millimeters on Earth) count as touching."""

_TINY: Final = 1e-15
_DEGREE: Final = math.pi / 180
_CONVEX_RADIUS_MAX: Final = 1.56


def from_degrees(longitude: float, latitude: float) -> Vector:
    """Return the point at a longitude and latitude."""
    phi, theta = latitude * _DEGREE, longitude * _DEGREE
    # All representations of a pole, or of a point on the antimeridian, must give equal
    # vectors. The sign of zero records the side of the antimeridian; see `is_across_antimeridian`.
    flat = 0.0 if abs(latitude) == 90 else math.cos(phi)
    across = math.copysign(0.0, longitude) if abs(longitude) == 180 else math.sin(theta)
    return (flat * math.cos(theta), flat * across, math.sin(phi))


def is_on_antimeridian(p: Vector) -> bool:
    return p[1] == 0 and p[0] < 0


def is_across_antimeridian(p: Vector, others: Iterable[Vector]) -> bool:
    """Return whether a point on the antimeridian belongs to the hemisphere opposite all others.

    In MongoDB, longitude 180 does not touch a shape that ends at -180, and vice versa.
    """
    return all(math.copysign(1, other[1]) != math.copysign(1, p[1]) for other in others)


def distance_origin(longitude: float, latitude: float) -> Vector:
    """Return the point at a longitude and latitude as the origin for measuring distances.

    Unlike `from_degrees`, this does not correct rounding errors at the poles.
    """
    phi, theta = math.radians(latitude), math.radians(longitude)
    flat = math.cos(phi)
    return (flat * math.cos(theta), flat * math.sin(theta), math.sin(phi))


def dot(a: Vector, b: Vector) -> float:
    return a[0] * b[0] + a[1] * b[1] + a[2] * b[2]


def cross(a: Vector, b: Vector) -> Vector:
    return (a[1] * b[2] - a[2] * b[1], a[2] * b[0] - a[0] * b[2], a[0] * b[1] - a[1] * b[0])


def length(a: Vector) -> float:
    return math.sqrt(a[0] * a[0] + a[1] * a[1] + a[2] * a[2])


def unit(a: Vector) -> Vector:
    """Normalize a nonzero vector."""
    size = length(a)
    return (a[0] / size, a[1] / size, a[2] / size)


def linear_combination(a: Vector, s: float, b: Vector, t: float) -> Vector:
    """Return `s*a + t*b`."""
    return (a[0] * s + b[0] * t, a[1] * s + b[1] * t, a[2] * s + b[2] * t)


def bounding_cap(points: Sequence[Vector]) -> tuple[Vector, float] | None:
    """Return the center and radius of a cap around points, if it is smaller than a hemisphere.

    Such a cap is convex, so it also contains the edges between them, and the area within those.
    """
    x = y = z = 0.0
    for dx, dy, dz in paced(points):
        x, y, z = x + dx, y + dy, z + dz
    if (size := math.hypot(x, y, z)) < TOLERANCE:
        return None
    center = x / size, y / size, z / size
    radius = 2 * math.asin(min(1.0, max(map(math.dist, repeat(center), paced(points))) / 2))
    return (center, radius) if radius < _CONVEX_RADIUS_MAX else None


def opposite(a: Vector) -> Vector:
    """Return the antipode."""
    return (-a[0], -a[1], -a[2])


def angle(a: Vector, b: Vector) -> float:
    """Return the angle between two points, accurately for both small and large angles."""
    (ax, ay, az), (bx, by, bz) = a, b  # `length(cross(a, b))` and `dot`, inlined for speed
    x, y, z = ay * bz - az * by, az * bx - ax * bz, ax * by - ay * bx
    return math.atan2(math.sqrt(x * x + y * y + z * z), ax * bx + ay * by + az * bz)


def middle(a: Vector, b: Vector) -> Vector:
    """Return the midpoint of an arc."""
    return unit(linear_combination(a, 1, b, 1))


def distance_to_arc(p: Vector, a: Vector, b: Vector) -> float:
    """Return the angle between a point and the nearest point of the arc."""
    (px, py, pz), (ax, ay, az), (bx, by, bz) = p, a, b  # the products are inlined for speed
    x, y, z = ay * bz - az * by, az * bx - ax * bz, ax * by - ay * bx
    if (
        (y * az - z * ay) * px + (z * ax - x * az) * py + (x * ay - y * ax) * pz >= 0
        and (by * z - bz * y) * px + (bz * x - bx * z) * py + (bx * y - by * x) * pz >= 0
        and (size := math.sqrt(x * x + y * y + z * z)) > _TINY
    ):  # the point's projection onto the great circle lies between the endpoints
        return math.asin(min(1.0, abs(x * px + y * py + z * pz) / size))
    return min(angle(p, a), angle(p, b))


def nearest_on_arc(p: Vector, a: Vector, b: Vector) -> Vector:
    """Return the point of the arc that is nearest to a point."""
    normal = cross(linear_combination(b, 1, a, 1), linear_combination(b, 1, a, -1))
    size = dot(normal, normal)
    if size > _TINY * _TINY:
        foot = linear_combination(p, 1, normal, -dot(p, normal) / size)
        if dot(cross(normal, a), foot) > 0 and dot(cross(b, normal), foot) > 0:
            return unit(foot)
    return a if dot(p, a) >= dot(p, b) else b


def distance_to_line(p: Vector, edges: Iterable[tuple[Vector, Vector]]) -> float:
    """Return the angle from a point to the nearest point of several arcs.

    The result is computed as an angle between two points, so that its rounding matches MongoDB's.
    """
    a, b = min(edges, key=lambda edge: distance_to_arc(p, *edge))
    return angle(nearest_on_arc(p, a, b), p)


def crossing(a: Vector, b: Vector, c: Vector, d: Vector) -> Vector | None:
    """Return the point where two arcs cross, or None if they do not or are collinear."""
    first, second = cross(a, b), cross(c, d)
    side_c, side_d = dot(first, c), dot(first, d)
    if (side_c >= 0) == (side_d >= 0):
        return None
    side_a, side_b = dot(second, a), dot(second, b)
    if (side_a >= 0) == (side_b >= 0):
        return None
    point = linear_combination(c, abs(side_d), d, abs(side_c))
    if length(point) < _TINY:
        return None
    point = unit(point)
    # The great circles cross at two antipodal points; only one can lie on the arc from a to b.
    return point if dot(point, linear_combination(a, 1, b, 1)) > 0 else None


def arcs_touch(a: Vector, b: Vector, c: Vector, d: Vector) -> bool:
    """Return whether two arcs have a point in common."""
    # An arc lies within the ball that has its chord as a diameter.
    apart = math.dist(linear_combination(a, 1, b, 1), linear_combination(c, 1, d, 1))
    if apart > math.dist(a, b) + math.dist(c, d) + 8 * TOLERANCE:
        return False
    if crossing(a, b, c, d) is not None:
        return True
    return (
        distance_to_arc(a, c, d) <= TOLERANCE
        or distance_to_arc(b, c, d) <= TOLERANCE
        or distance_to_arc(c, a, b) <= TOLERANCE
        or distance_to_arc(d, a, b) <= TOLERANCE
    )


def arc_heights(a: Vector, b: Vector) -> tuple[float, float]:
    """Return the minimum and maximum `z` on an arc, which may lie between its endpoints."""
    low, high = min(a[2], b[2]), max(a[2], b[2])
    normal = cross(a, b)
    size = length(normal)
    if size < _TINY:
        return low, high
    top = math.sqrt(max(0.0, 1 - (normal[2] / size) ** 2))
    # The arc contains an extremum of its great circle if the slope in z changes sign.
    rise_a, rise_b = cross(normal, a)[2], cross(normal, b)[2]
    if rise_a > 0 > rise_b:
        high = top
    elif rise_a < 0 < rise_b:
        low = -top
    return low, high
