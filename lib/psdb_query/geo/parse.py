"""Parsing of the operands of `$geoWithin`, `$geoIntersects`, `$near` and `$nearSphere`."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.repeated_names import keep_last, repeated_name
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.describe import text_of
from psdb_query.geo import geojson
from psdb_query.geo.geojson import flat_point, is_number, number, shape_error
from psdb_query.geo.regions import Box, Cap, Circle, FlatPolygon, NearPoint, Region, near_sphere
from psdb_query.geo.shapes import Geometry


def _items(value: Any) -> list[Any]:
    return list(value.values()) if value.__class__ is dict else list(value)


def _box(value: Any) -> Region:
    corners = [*_items(value), None, None]
    (x1, y1), (x2, y2) = flat_point(corners[0]), flat_point(corners[1])
    return Box((min(x1, x2), min(y1, y2)), (max(x1, x2), max(y1, y2)))


def _polygon(value: Any) -> Region:
    points = tuple(flat_point(item) for item in _items(value))
    if len(points) < 3:
        raise shape_error("Polygon must have at least 3 points")
    return FlatPolygon(points)


def _circle(value: Any) -> tuple[tuple[float, float], float]:
    items = [*_items(value), None, None]
    center = flat_point(items[0])
    if not is_number(items[1]) or not number(items[1]) >= 0:
        raise shape_error("radius must be a non-negative number")
    if len(items) > 4:
        raise shape_error("Only 2 fields allowed for circular region")
    return center, number(items[1])


def _center(value: Any) -> Region:
    return Circle(*_circle(value))


def _center_sphere(value: Any) -> Region:
    center, radius = _circle(value)
    return Cap(geojson.to_sphere(*center), radius)


def _geometry(value: Any) -> Region:
    found = geojson.parse_geometry(value)
    geojson.check_new_shape(value)
    return found


_SPECIFIERS: Final[dict[str, Callable[[Any], Region]]] = {
    "$box": _box,
    "$center": _center,
    "$centerSphere": _center_sphere,
    "$geometry": _geometry,
    "$polygon": _polygon,
}


def _region(spec: Document) -> tuple[str, Region]:
    """Parse `{$operator: {specifier: shape}}`."""
    operator, value = next(iter(spec.items()))
    for name in list(spec)[1:]:
        raise shape_error(f"can't parse extra field: {name}: {text_of(spec[name])}")
    if value.__class__ is not dict:
        raise shape_error("geometry must be an object")
    region: Region | None = None
    for name, shape in value.items():
        if name == "$uniqueDocs":
            continue
        if region is not None and operator == "$geoWithin":
            raise shape_error(
                f"$geoWithin doesn't accept multiple shapes {operator}: {text_of(value)}"
            )
        reader = _SPECIFIERS.get(str(name))
        if operator == "$geoIntersects" and name == "$geometry" and _is_pair(shape):
            reader = geojson.legacy_point
        if reader is None or shape.__class__ not in (dict, list):
            raise shape_error(f"unknown geo specifier: {name}: {text_of(shape)}")
        region = reader(shape)
    if region is None:
        raise shape_error("geo query doesn't have any geometry")
    return operator, region


def _is_pair(shape: Any) -> bool:
    """Return whether a shape is a legacy coordinate pair."""
    if shape.__class__ not in (dict, list):
        return False
    items = _items(shape)
    return len(items) >= 2 and is_number(items[0]) and is_number(items[1])


def parse_within(spec: Document) -> Region:
    """Parse the operand of `$geoWithin`, which must be a region with an area."""
    operator, region = _region(spec)
    if isinstance(region, Geometry) and not region.polygons:
        raise shape_error(f"{operator} not supported with provided geometry: {text_of(spec)}")
    return region


def parse_intersects(spec: Document) -> Region:
    """Parse the operand of `$geoIntersects`, which must be a spherical region."""
    _, region = _region(spec)
    if not isinstance(region, (Cap, Geometry)):
        raise shape_error(f"$geoIntersect not supported with provided geometry: {text_of(spec)}")
    return region


# Proximity queries


def parse_near(spec: Document) -> NearPoint:
    """Parse `$near`, `$nearSphere` or `$geoNear` in the legacy or the `$geometry` syntax."""
    operator, value = next(iter(spec.items()))
    if not is_legacy_syntax(value):
        return _parse_geometry_syntax(spec, value)
    if repeated_name(spec) is not None and type(keep_last(spec)[operator]) in (dict, list):
        return parse_near(keep_last(spec))
    min_distance, max_distance = _legacy_limits(spec)
    if value.__class__ is dict and "coordinates" in value:
        x, y = _geojson_point(value)
        return near_sphere(x, y, meters=True, min_distance=min_distance, max_distance=max_distance)
    items = _items(value)
    if len(items) == 3 and is_number(items[2]):
        max_distance = number(items[2])
        if not max_distance >= 0:
            raise MongoError(18522, "max distance must be non-negative")
        items = items[:2]
    x, y = flat_point(items)
    if operator != "$nearSphere":
        return NearPoint((x, y), None, 1.0, min_distance, max_distance)
    if not geojson.on_sphere(x, y):
        raise shape_error("Legacy point is out of bounds for spherical query")
    return near_sphere(x, y, meters=False, min_distance=min_distance, max_distance=max_distance)


def is_legacy_syntax(value: Any) -> bool:
    """Return whether an operand uses the legacy syntax: a point without `$geometry`."""
    items = _items(value)
    if len(items) >= 2 and is_number(items[0]) and is_number(items[1]):
        return True
    if value.__class__ is not dict or "coordinates" not in value:
        return False
    return bool(value.get("type", "Point") == "Point")


def _legacy_limits(spec: Document) -> tuple[float, float]:
    min_distance, max_distance = 0.0, math.inf
    for name, value in list(spec.items())[1:]:
        if name == "$minDistance":
            if not is_number(value):
                raise MongoError(16893, "$minDistance must be a number")
            min_distance = number(value)
            if not min_distance >= 0:
                raise MongoError(16894, "$minDistance must be non-negative")
        elif name == "$maxDistance":
            if not is_number(value):
                raise MongoError(16895, "$maxDistance must be a number")
            max_distance = number(value)
            if not max_distance >= 0:
                raise MongoError(16896, "$maxDistance must be non-negative")
        elif name != "$uniqueDocs":
            raise MongoError(34413, f"invalid argument in geo near query: {name}")
    return min_distance, max_distance


def _parse_geometry_syntax(spec: Document, value: Any) -> NearPoint:
    for name in list(spec)[1:]:
        if name in ("$geoNear", "$near", "$nearSphere"):
            raise shape_error("Too many geoNear expressions")
        if name not in ("$maxDistance", "$minDistance", "$uniqueDocs"):
            raise MongoError(34413, f"invalid argument in geo near query: {name}")
        raise shape_error(
            "geo near accepts just one argument when querying for a GeoJSON point. Extra field "
            f"found: {name}: {text_of(spec[name])}"
        )
    point: tuple[float, float] | None = None
    min_distance, max_distance = 0.0, math.inf
    fields = value if value.__class__ is dict else {str(i): v for i, v in enumerate(value)}
    for name, item in fields.items():
        if name == "$geometry":
            if item.__class__ in (dict, list):
                point = _geometry_point(item)
        elif name == "$minDistance":
            min_distance = _geometry_limit(name, item)
        elif name == "$maxDistance":
            max_distance = _geometry_limit(name, item)
        else:
            raise shape_error(f"invalid argument in geo near query: {name}")
    if point is None:
        raise shape_error("$geometry is required for geo near query")
    return near_sphere(*point, meters=True, min_distance=min_distance, max_distance=max_distance)


def _geometry_limit(name: str, value: Any) -> float:
    if not is_number(value):
        raise shape_error(f"{name} must be a number")
    limit = number(value)
    if not (limit >= 0 and math.isfinite(limit)):
        raise shape_error(f"{name} must be non-negative")
    return limit


def _geometry_point(value: Any) -> tuple[float, float]:
    try:
        if value.__class__ is list or is_number(next(iter(value.values()), None)):
            flat_point(value)
        else:
            return _geojson_point(value)
    except MongoError as error:
        message = (
            f"invalid point in geo near query $geometry argument: {text_of(value)}  {error.message}"
        )
        raise shape_error(message) from None
    raise shape_error(f"$near requires geojson point, given {text_of(value)}")


def _geojson_point(value: Document) -> tuple[float, float]:
    kind = value.get("type", "Point")
    if kind != "Point":
        known = kind if type(kind) is str and kind in geojson.KINDS else "unknown"
        raise shape_error(f"Expected geojson geometry with type Point, but got type {known}")
    fields = {name: value[name] for name in ("coordinates", "crs") if name in value}
    geometry = geojson.parse_geometry({"type": "Point", **fields})
    assert geometry.flat is not None
    return geometry.flat
