"""The grid of a 2d index: a quadtree over a square region of the plane.

A leaf cell's ID is the Morton code of its coordinates and has `2 * bits` bits. The leaves of a
larger cell therefore form an interval of IDs. A point is indexed under the ID of its leaf cell.
Points outside the square have no ID.
"""

from __future__ import annotations

import math
from collections import deque
from typing import Final

from msgspec import Struct

from psdb_query.geo import sphere
from psdb_query.geo.cells import interleave
from psdb_query.geo.regions import Box, Cap, Circle, Flat, FlatPolygon

type Square = tuple[int, int, int]
"""A cell: its level and its two coordinates, each less than `2 ** level`."""
type FlatRegion = Box | Cap | Circle | FlatPolygon

ROOT: Final[Square] = (0, 0, 0)
_OFFSET: Final = 1 << 63
"""Subtracted from a Morton code to make it a signed 64-bit integer."""
_SLACK: Final = 1e-9
_CORNERS_DEGREES: Final = 90
"""In a rectangle up to this size, the corners are the farthest points from the center."""


class Grid(Struct, frozen=True):
    """The grid of a 2d index.

    Attributes:
        bits: The precision of each coordinate, from 1 to 32 bits.
        low: The minimum coordinate.
        high: The maximum coordinate.
    """

    bits: int = 26
    low: float = -180.0
    high: float = 180.0

    def contains(self, point: Flat) -> bool:
        return all(self.low <= value <= self.high for value in point)

    def number(self, point: Flat) -> int:
        """Return the ID of the leaf cell that contains a point of the grid."""
        size = 1 << self.bits
        scale = size / (self.high - self.low)
        i, j = (min(int((value - self.low) * scale), size - 1) for value in point)
        return interleave(i, j) - _OFFSET

    def span(self, square: Square) -> tuple[int, int]:
        """Return the smallest and largest leaf ID within a cell."""
        level, i, j = square
        rest = 2 * (self.bits - level)
        first = interleave(i, j) << rest
        return first - _OFFSET, first + (1 << rest) - 1 - _OFFSET

    def box(self, square: Square) -> tuple[float, float, float, float]:
        """Return a cell's bounds as (min x, max x, min y, max y), widened for rounding errors."""
        level, i, j = square
        side = (self.high - self.low) / (1 << level)
        slack = (self.high - self.low) * _SLACK
        x, y = self.low + i * side, self.low + j * side
        return x - slack, x + side + slack, y - slack, y + side + slack

    def cover(self, region: FlatRegion, cells_max: int) -> list[Square]:
        """Return cells whose union contains the part of the region that is inside the grid."""
        done: list[Square] = []
        queue = deque([ROOT] if may_touch(region, self.box(ROOT)) else [])
        while queue:
            square = queue.popleft()
            if square[0] >= self.bits:
                done.append(square)
                continue
            smaller = [child for child in children_of(square) if may_touch(region, self.box(child))]
            if len(smaller) > 1 and len(done) + len(queue) + len(smaller) > cells_max:
                done.append(square)
            else:
                queue += smaller
        return done


def children_of(square: Square) -> tuple[Square, ...]:
    level, i, j = square[0] + 1, 2 * square[1], 2 * square[2]
    return (level, i, j), (level, i, j + 1), (level, i + 1, j), (level, i + 1, j + 1)


def may_touch(region: FlatRegion, box: tuple[float, float, float, float]) -> bool:
    """Return whether a region may intersect a rectangle. False positives are allowed."""
    x1, x2, y1, y2 = box
    if isinstance(region, Box):
        (low_x, low_y), (high_x, high_y) = region.low, region.high
        return low_x <= x2 and high_x >= x1 and low_y <= y2 and high_y >= y1
    if isinstance(region, Circle):
        rounding = math.ulp(max(map(abs, region.center)))  # see `Circle.contains_flat`
        return flat_distance(region.center, box) <= region.radius * (1 + _SLACK) + rounding
    if isinstance(region, Cap):
        return sphere_distance(region.center, box) <= region.radius + _SLACK
    middle = ((x1 + x2) / 2, (y1 + y2) / 2)
    if region.contains_flat(middle):
        return True
    reach = math.hypot(x2 - x1, y2 - y1) / 2
    before = region.points[-1]
    for here in region.points:
        if _segment_distance(middle, before, here) <= reach:
            return True
        before = here
    return False


def _segment_distance(p: Flat, a: Flat, b: Flat) -> float:
    dx, dy = b[0] - a[0], b[1] - a[1]
    size = dx * dx + dy * dy
    if size == 0:
        return math.dist(p, a)
    along = min(1.0, max(0.0, ((p[0] - a[0]) * dx + (p[1] - a[1]) * dy) / size))
    return math.dist(p, (a[0] + along * dx, a[1] + along * dy))


def flat_distance(p: Flat, box: tuple[float, float, float, float]) -> float:
    """Return the distance from a point to a rectangle, which is 0 for a point inside it."""
    x1, x2, y1, y2 = box
    return math.hypot(max(x1 - p[0], 0.0, p[0] - x2), max(y1 - p[1], 0.0, p[1] - y2))


def flat_reach(p: Flat, box: tuple[float, float, float, float]) -> float:
    """Return the distance from a point to the farthest point of a rectangle."""
    x1, x2, y1, y2 = box
    return math.hypot(max(abs(x1 - p[0]), abs(p[0] - x2)), max(abs(y1 - p[1]), abs(p[1] - y2)))


def _bounding_cap(box: tuple[float, float, float, float]) -> tuple[sphere.Vector, float] | None:
    """Return a bounding cap for the valid part of a longitude-latitude rectangle."""
    x1, x2, y1, y2 = box
    x1, x2, y1, y2 = max(x1, -180.0), min(x2, 180.0), max(y1, -90.0), min(y2, 90.0)
    if x1 > x2 or y1 > y2:
        return None
    center = sphere.from_degrees((x1 + x2) / 2, (y1 + y2) / 2)
    if max(x2 - x1, y2 - y1) > _CORNERS_DEGREES:
        # An upper bound: the length of a path along a meridian and then along a parallel.
        return center, math.radians((x2 - x1 + y2 - y1) / 2)
    corners = sphere.from_degrees(x2, y1), sphere.from_degrees(x2, y2)
    return center, max(sphere.angle(center, corner) for corner in corners) + _SLACK


def sphere_distance(p: sphere.Vector, box: tuple[float, float, float, float]) -> float:
    """Return a lower bound on the angle from a point to a longitude-latitude rectangle."""
    cap = _bounding_cap(box)
    return math.inf if cap is None else max(0.0, sphere.angle(p, cap[0]) - cap[1])


def sphere_reach(p: sphere.Vector, box: tuple[float, float, float, float]) -> float:
    """Return an upper bound on the angle from a point to any point of such a rectangle."""
    cap = _bounding_cap(box)
    return math.inf if cap is None else sphere.angle(p, cap[0]) + cap[1]
