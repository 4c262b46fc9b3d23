"""Compilation of geospatial conditions to predicates and distance functions."""

from __future__ import annotations

from collections.abc import Callable
from operator import itemgetter
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_query.filters.traverse import Test, match_path
from psdb_query.geo.geojson import parse_stored, usual_point
from psdb_query.geo.loops import Side
from psdb_query.geo.regions import Cap, NearPoint, Region
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import angle
from psdb_query.geo.stored_shapes import SHAPE_CACHE

_CLEARANCE: Final = 1e-7
"""At this angle from a boundary, neither tolerance nor rounding affects the exact test."""
_SAMPLED_VERTICES: Final = 4


def within(region: Region, *, by_caps: bool = False, is_validated: bool = False) -> Test:
    """Compile `$geoWithin`, which matches a geometry that lies entirely in the region.

    `by_caps` tries a shape's bounding cap before its edges. `is_validated` trusts its rings.
    """
    if isinstance(region, (Cap, Geometry)):
        return _on_sphere(region, region.contains, Side.OUTSIDE if by_caps else None, is_validated)
    contains_flat = region.contains_flat

    def test(value: Any) -> bool:
        if value.__class__ is not list and value.__class__ is not dict:
            return False
        geometry = parse_stored(value)
        return geometry is not None and geometry.flat is not None and contains_flat(geometry.flat)

    return test


def intersects(region: Region, *, by_caps: bool = False, is_validated: bool = False) -> Test:
    """Compile `$geoIntersects`, with the arguments of `within`."""
    assert isinstance(region, (Cap, Geometry))
    return _on_sphere(region, region.intersects, Side.INSIDE if by_caps else None, is_validated)


def _on_sphere(
    region: Cap | Geometry, exact: Callable[..., bool], decisive: Side | None, is_validated: bool
) -> Test:
    def test(value: Any) -> bool:
        if value.__class__ is not list and value.__class__ is not dict:
            return False
        if point := usual_point(value):
            return exact(Geometry((point,)))
        shape = _shape_of(value)
        # A stored polygon with strict winding order never matches, nor does an out-of-range pair.
        if (geometry := shape.geometry) is None or geometry.strict or not geometry.vertices:
            return False
        side = Side.BOUNDARY if decisive is None else _side_of(geometry, region, decisive)
        if not (exact(geometry) if side is Side.BOUNDARY else side is Side.INSIDE):
            return False
        return is_validated or shape.validated(value) is not None  # validation is the slower test

    return test


def _side_of(geometry: Geometry, region: Cap | Geometry, decisive: Side) -> Side:
    """Return the side of a shape's bounding cap, or `decisive` if a sampled vertex lies there."""
    cap, vertices = geometry.cap, geometry.vertices
    side = Side.BOUNDARY if cap is None else region.side_of(cap[0], cap[1] + _CLEARANCE)
    if side is Side.BOUNDARY and (isinstance(region, Cap) or region.polygons):
        for vertex in vertices[:: len(vertices) // _SAMPLED_VERTICES or 1]:
            if region.side_of(vertex, _CLEARANCE) is decisive:
                return decisive
    return side


class _Shape(Struct):
    """A stored value, parsed without comparing the edges of its polygons."""

    geometry: Geometry | None
    _is_checked: bool = False

    def validated(self, value: Any) -> Geometry | None:
        """Return the geometry if it is valid. The full parse replaces it, with its edge indexes."""
        if not self._is_checked and self.geometry is not None and self.geometry.polygons:
            self.geometry, self._is_checked = parse_stored(value), True
        return self.geometry


def _shape_of(value: Any) -> _Shape:
    if value.__class__ is not dict or value.get("type", "Point") == "Point":
        return _Shape(parse_stored(value))
    shape: _Shape | None = SHAPE_CACHE.get(source := encode(value))
    if shape is None:
        SHAPE_CACHE.put(source, shape := _Shape(parse_stored(value, may_cross=True)))
    return shape


def distance_of_value(near: NearPoint) -> Callable[[Any], float | None]:
    """Compile a distance function that returns None for a non-geometry or beyond the limits."""

    def distance(value: Any) -> float | None:
        if value.__class__ is not list and value.__class__ is not dict:
            return None
        if near.point is not None and (point := usual_point(value)):
            return near.distance_of_angle(angle(near.point, point))
        geometry = _shape_of(value).validated(value)
        return None if geometry is None or geometry.strict else near.distance(geometry)

    return distance


def nearest_in_document(
    path: str, near: NearPoint
) -> Callable[[Document], tuple[float, Any] | None]:
    """Compile a function that returns the nearest geometry at a path, preceded by its distance."""
    measure = distance_of_value(near)
    found: list[tuple[float, Any]] = []

    def collect(value: Any) -> bool:
        distance = measure(value)
        if distance is not None:
            found.append((distance, value))
        return False

    walk = match_path(tuple(path.split(".")), collect)
    is_dotted = "." in path

    def nearest(document: Document) -> tuple[float, Any] | None:
        value = None if is_dotted else document.get(path)
        if value.__class__ is dict:
            distance = measure(value)
            return None if distance is None else (distance, value)
        found.clear()
        walk(document)
        return min(found, key=itemgetter(0)) if found else None

    return nearest
