"""Compilation of geospatial conditions to predicates and distance functions."""

from __future__ import annotations

from collections.abc import Callable
from operator import itemgetter
from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_query.filters.traverse import Test, match_path
from psdb_query.geo.geojson import has_valid_rings, parse_stored, usual_point
from psdb_query.geo.regions import Cap, NearPoint, Region
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import angle
from psdb_query.geo.stored_shapes import SHAPE_CACHE


def within(region: Region) -> Test:
    """Compile `$geoWithin`, which matches a geometry that lies entirely in the region."""
    if isinstance(region, (Cap, Geometry)):
        return lambda value: _on_sphere(value, region.contains)
    contains_flat = region.contains_flat

    def test(value: Any) -> bool:
        if value.__class__ is not list and value.__class__ is not dict:
            return False
        geometry = parse_stored(value)
        return geometry is not None and geometry.flat is not None and contains_flat(geometry.flat)

    return test


def intersects(region: Region) -> Test:
    """Compile `$geoIntersects`."""
    assert isinstance(region, (Cap, Geometry))
    return lambda value: _on_sphere(value, region.intersects)


def _on_sphere(value: Any, relation: Callable[[Geometry], bool]) -> bool:
    if value.__class__ is not list and value.__class__ is not dict:
        return False
    if point := usual_point(value):
        return relation(Geometry((point,)))
    shape = _shape_of(value)
    # A stored polygon with strict winding order never matches, nor does an out-of-range pair.
    if (geometry := shape.geometry) is None or geometry.strict:
        return False
    if not (geometry.points or geometry.lines or geometry.polygons) or not relation(geometry):
        return False
    return shape.is_valid(value)  # validation is the slower test, so it comes last


class _Shape(Struct):
    """A stored value, parsed without the check for rings that cross themselves."""

    geometry: Geometry | None
    _is_valid: bool | None = None

    def is_valid(self, value: Any) -> bool:
        if self._is_valid is None:
            self._is_valid = self.geometry is not None and has_valid_rings(self.geometry, value)
        return self._is_valid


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
        if (geometry := (shape := _shape_of(value)).geometry) is None or geometry.strict:
            return None
        return near.distance(geometry) if shape.is_valid(value) else None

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
