"""Parsing and validation of GeoJSON objects and legacy coordinate pairs.

Stored shapes and query shapes follow the same rules, with two exceptions: a stored legacy point may
have extra fields, and `parse_stored` treats an invalid value as having no geometry.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import partial
from itertools import groupby, pairwise
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced, raise_if_interrupted
from psdb_query.describe import text_of
from psdb_query.geo import sphere
from psdb_query.geo.boxes import BoxTree
from psdb_query.geo.loops import Loop, Polygon, self_crossing
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import Vector

_NUMBERS: Final = frozenset({Decimal128, Int64, float, int})
_SPHERE_NAMES: Final = frozenset({"EPSG:4326", "urn:ogc:def:crs:OGC:1.3:CRS84"})
_STRICT_NAME: Final = "urn:x-mongodb:crs:strictwinding:EPSG:4326"


def shape_error(message: str) -> MongoError:
    """Return the BadValue (2) error for a malformed shape."""
    return MongoError(Code.BAD_VALUE, message)


def number(value: Any) -> float:
    """Convert a BSON number to a double."""
    return float(str(value)) if value.__class__ is Decimal128 else float(value)


def is_number(value: Any) -> bool:
    """Return whether a value has a numeric BSON type."""
    return value.__class__ in _NUMBERS


def flat_point(value: Any, *, more: bool = False) -> tuple[float, float]:
    """Parse a coordinate pair from an array or from the first two fields of an object.

    `more` allows additional elements after them.
    """
    if value.__class__ is dict:
        items = list(value.values())
    elif value.__class__ is list:
        items = value
    else:
        raise shape_error("Point must be an array or object")
    if len(items) < 2 or not is_number(items[0]) or not is_number(items[1]):
        raise shape_error("Point must only contain numeric elements")
    if len(items) > 2 and not more:
        raise shape_error("Point must only contain two numeric elements")
    x, y = number(items[0]), number(items[1])
    if not (math.isfinite(x) and math.isfinite(y)):
        raise shape_error("Point coordinates must be finite numbers")
    return x, y


def on_sphere(x: float, y: float) -> bool:
    """Return whether a pair is a valid longitude and latitude."""
    return -180 <= x <= 180 and -90 <= y <= 90


def to_sphere(x: float, y: float) -> Vector:
    """Convert longitude and latitude to a unit vector. Raises BadValue (2) if out of range."""
    if not on_sphere(x, y):
        raise shape_error(f"Longitude/latitude is out of bounds, lng: {x:g} lat: {y:g}")
    return sphere.from_degrees(x, y)


def _coordinates(value: Any) -> list[Vector]:
    if value.__class__ is not list:
        raise shape_error("GeoJSON coordinates must be an array of coordinates")
    out = []
    for item in paced(value, 3):
        if item.__class__ is not list:
            raise shape_error("GeoJSON coordinates must be an array")
        x, y = item[:2] if len(item) > 1 else (math.nan, math.nan)
        if type(x) in (float, int) and type(y) in (float, int) and on_sphere(x, y):
            out.append(sphere.from_degrees(x, y))  # the usual case, with nothing to convert
        else:
            out.append(to_sphere(*flat_point(item, more=True)))
    return out


def _without_repeats(points: list[Vector]) -> list[Vector]:
    return [point for point, _ in groupby(paced(points))]


def _line(value: Any) -> tuple[Vector, ...]:
    points = _without_repeats(_coordinates(value))
    if len(points) < 2:
        raise shape_error(f"GeoJSON LineString must have at least 2 vertices: {text_of(value)}")
    _check_antipodes(points, "GeoJSON LineString is not valid", value)
    return tuple(points)


def _check_antipodes(points: list[Vector], prefix: str, value: Any) -> None:
    if max(map(math.dist, paced(points), points[1:]), default=0) < 1:
        return  # no edge is that long
    for index, (a, b) in enumerate(pairwise(paced(points))):
        if math.hypot(a[0] + b[0], a[1] + b[1], a[2] + b[2]) < sphere.TOLERANCE:
            message = f"{prefix}: vertices {index} and {index + 1} are antipodal {text_of(value)}"
            raise shape_error(message)


def _ring(value: Any, *, normalize: bool = True, may_cross: bool = False) -> Loop:
    """Parse and validate a closed ring. With `may_cross`, its edges are not compared."""
    points = _coordinates(value)
    if not points:
        raise shape_error(f"Loop has no vertices: {text_of(value)}")
    if points[0] != points[-1]:
        raise _not_closed(value)
    if abs(number(value[0][0])) == 180 and {number(p[0]) for p in paced(value, 3)} == {-180, 180}:
        points = _antimeridian_sliver(value)
    _check_antipodes(points, "Loop is not valid", value)
    points = _without_repeats(points)[:-1]
    if len(points) < 3:
        raise shape_error(f"Loop must have at least 3 different vertices: {text_of(value)}")
    if len(set(points)) != len(points):
        raise shape_error(f"Loop is not valid: {text_of(value)} Duplicate vertices")
    loop = Loop(points, normalize=normalize)
    crossing = None if may_cross or loop.is_simple() else self_crossing(points)
    if crossing is not None:
        first, second = crossing
        raise shape_error(f"Loop is not valid: {text_of(value)} Edges {first} and {second} cross.")
    return loop


def _antimeridian_sliver(ring: list[Any]) -> list[Vector]:
    """Widen a ring that lies on the antimeridian, such as the bounding box of a world map.

    Edges take the shortest path, so the ring has no area. MongoDB accepts it because the longitudes
    180 and -180 round to different points. The sliver is about two meters wide, and it ends one
    degree from the poles so that its corners stay distinct.
    """
    return [
        to_sphere(math.copysign(179.99999, number(item[0])), max(-89, min(89, number(item[1]))))
        for item in ring
    ]


def _polygon(value: Any, *, may_cross: bool) -> Polygon:
    if value.__class__ is not list:
        raise shape_error("Polygon coordinates must be an array")
    if not value:
        raise shape_error("Polygon has no loops.")
    loops: list[Loop] = []
    for ring in paced(value, 50):
        loop = _ring(ring, may_cross=may_cross)
        if loops and not may_cross and not Polygon(loops[0]).contains_polygon(Polygon(loop)):
            raise shape_error(
                "Secondary loops not contained by first exterior loop - secondary loops must be "
                f"holes: {text_of(ring)} first loop: {text_of(value[0])}"
            )
        loops.append(loop)
    if len(loops) > 2 and not may_cross:
        _check_holes(loops, value)
    return Polygon(loops[0], tuple(loops[1:]))


def _check_holes(loops: list[Loop], value: Any) -> None:
    tree = BoxTree([loop.bounds for loop in loops])
    for index, hole in enumerate(paced(loops[1:], 50), 1):
        for other in tree.search(hole.bounds):
            if not 0 < other < index:
                continue
            polygon, edges = Polygon(loops[other]), loops[other].edges
            pairs = hole.index.pairs(loops[other].index)
            if any(sphere.crossing(*hole.edges[i], *edges[j]) for i, j in pairs):
                raise shape_error(
                    f"Polygon isn't valid: Loops {other} and {index} cross {text_of(value)}"
                )
            if polygon.contains_point(hole.inside) or hole.contains(loops[other].inside):
                raise shape_error(f"Polygon interior loops cannot be nested: {text_of(value)}")


def check_new_shape(shape: Any) -> None:
    """Raise BadValue (2) for a shape that parses, but that MongoDB refuses.

    A ring must end with the coordinates that it starts with, and not with another name of that
    point, such as longitude 180 for -180. A hole must not share an edge or several vertices with
    the exterior ring. This is checked for queries and writes only, because documents that are
    already stored may contain such polygons.
    """
    kind = shape.get("type") if shape.__class__ is dict else None
    if kind == "Polygon":
        for ring in paced(shape["coordinates"], 5):
            if flat_point(ring[0], more=True) != flat_point(ring[-1], more=True):
                raise _not_closed(ring)
        if len(shape["coordinates"]) > 1:
            _check_holes_disjoint(parse_geometry(shape).polygons[0], shape["coordinates"])
    elif kind == "MultiPolygon":
        for part in shape["coordinates"]:
            check_new_shape({"type": "Polygon", "coordinates": part})
    elif kind == "GeometryCollection":
        for part in paced(shape["geometries"]):
            check_new_shape(part)


def _not_closed(ring: Any) -> MongoError:
    problem = "Loop is not closed, first vertex does not equal last vertex"
    return shape_error(f"{problem}: {text_of(ring)}")


def _check_holes_disjoint(polygon: Polygon, value: Any) -> None:
    exterior = polygon.outer
    exterior_edges = {frozenset(edge): at for at, edge in enumerate(paced(exterior.edges, 20))}
    exterior_vertices = set(exterior.vertices)
    for number, hole in enumerate(polygon.holes, 1):
        for at, edge in enumerate(paced(hole.edges, 20)):
            if frozenset(edge) in exterior_edges:
                raise shape_error(
                    f"Polygon isn't valid: Duplicate edge: loop {number}, edge {at} and loop 0, "
                    f"edge {exterior_edges[frozenset(edge)]} {text_of(value)}"
                )
            if any(
                max(sphere.distance_to_arc(p, *exterior.edges[near]) for p in edge)
                <= sphere.TOLERANCE
                for near in exterior.index.near(edge[0], edge[0])
            ):
                raise shape_error(
                    "Secondary loops not contained by first exterior loop - secondary loops must "
                    f"be holes: {text_of(value[number])} first loop: {text_of(value[0])}"
                )
        if len(exterior_vertices.intersection(hole.vertices)) > 1:
            raise shape_error(
                f"Loop {number} shares more than one vertex with its parent loop 0: "
                f"{text_of(value)}"
            )


def _strict_polygon(value: Any) -> Polygon:
    if value.__class__ is not list:
        raise shape_error("Coordinates of polygon must be an array")
    if len(value) != 1:
        raise shape_error(f"Only one simple loop is allowed in a big polygon: {text_of(value)}")
    return Polygon(_ring(value[0], normalize=False))


def _is_strict(shape: Document, *, allowed: bool = False) -> bool:
    """Parse the `crs` field and return whether it specifies strict winding order."""
    if "crs" not in shape:
        return False
    crs = shape["crs"]
    if crs.__class__ is not dict:
        raise shape_error("GeoJSON CRS must be an object")
    if crs.get("type") != "name":
        raise shape_error('GeoJSON CRS must have field "type": "name"')
    properties = crs.get("properties")
    if properties.__class__ is not dict:
        raise shape_error('CRS must have field "properties" which is an object')
    assert isinstance(properties, dict)
    name = properties.get("name")
    if name.__class__ is not str:
        raise shape_error('In CRS, "properties.name" must be a string')
    if name in _SPHERE_NAMES:
        return False
    if name != _STRICT_NAME:
        raise shape_error(f"Unknown CRS name: {name}")
    if not allowed:
        raise shape_error("Strict winding order is only supported by polygon")
    return True


def _read_point(shape: Document) -> Geometry:
    _is_strict(shape)
    x, y = flat_point(shape.get("coordinates"), more=True)
    return Geometry(points=(to_sphere(x, y),), flat=(x, y))


def _read_line(shape: Document) -> Geometry:
    _is_strict(shape)
    return Geometry(lines=(_line(shape.get("coordinates")),))


def _read_polygon(shape: Document, *, may_cross: bool = False) -> Geometry:
    coordinates = shape.get("coordinates")
    if _is_strict(shape, allowed=True):
        return Geometry(polygons=(_strict_polygon(coordinates),), strict=True)
    return Geometry(polygons=(_polygon(coordinates, may_cross=may_cross),))


def _parts(shape: Document, name: str, field: str = "coordinates") -> Iterator[Any]:
    _is_strict(shape)
    value = shape.get(field)
    if value.__class__ is not list:
        raise shape_error(f"{name} {field} must be an array")
    assert isinstance(value, list)
    if not value:
        raise shape_error(f"{name} {field} must have at least 1 element")
    yield from value


def _read_multi_point(shape: Document) -> Geometry:
    _is_strict(shape)
    points = _coordinates(shape.get("coordinates"))
    if not points:
        raise shape_error("MultiPoint coordinates must have at least 1 element")
    return Geometry(points=tuple(points))


def _read_multi_line(shape: Document) -> Geometry:
    return Geometry(
        lines=tuple(_line(part) for part in paced(_parts(shape, "MultiLineString"), 20))
    )


def _read_multi_polygon(shape: Document, *, may_cross: bool = False) -> Geometry:
    parts = paced(_parts(shape, "MultiPolygon"), 100)
    return Geometry(polygons=tuple(_polygon(part, may_cross=may_cross) for part in parts))


def _read_collection(shape: Document, *, may_cross: bool = False) -> Geometry:
    found: list[Geometry] = []
    for index, part in enumerate(paced(_parts(shape, "GeometryCollection", "geometries"), 20)):
        if part.__class__ is not dict:
            raise shape_error(f'Element {index} of "geometries" is not an object')
        if part.get("type") == "GeometryCollection":
            raise shape_error(f"GeometryCollections cannot be nested: {text_of(part)}")
        reader = _reader(part, may_cross=may_cross)
        if reader is None:
            raise shape_error(f"Unknown GeoJSON type: {text_of(part)}")
        found.append(reader(part))
    return Geometry(
        points=tuple(point for geometry in found for point in geometry.points),
        lines=tuple(line for geometry in found for line in geometry.lines),
        polygons=tuple(polygon for geometry in found for polygon in geometry.polygons),
        strict=any(geometry.strict for geometry in found),
    )


_READERS: Final[dict[str, Callable[..., Geometry]]] = {
    "GeometryCollection": _read_collection,
    "LineString": _read_line,
    "MultiLineString": _read_multi_line,
    "MultiPoint": _read_multi_point,
    "MultiPolygon": _read_multi_polygon,
    "Point": _read_point,
    "Polygon": _read_polygon,
}


KINDS: Final = frozenset(_READERS)
"""The GeoJSON geometry types."""


def _reader(shape: Document, *, may_cross: bool = False) -> Callable[[Document], Geometry] | None:
    kind = shape.get("type")
    reader = _READERS.get(kind) if type(kind) is str else None
    if may_cross and reader in (_read_collection, _read_multi_polygon, _read_polygon):
        return partial(reader, may_cross=True)
    return reader


def parse_geometry(shape: Any) -> Geometry:
    """Parse a GeoJSON object. Raises BadValue (2) if it is malformed."""
    reader = _reader(shape) if shape.__class__ is dict else None
    if reader is None:
        raise shape_error(f"unknown GeoJSON type: {text_of(shape)}")
    return reader(shape)


def usual_point(value: Any) -> Vector | None:
    """Parse the most common stored geometry, a GeoJSON point of two doubles, or return None."""
    if value.__class__ is not dict or len(value) != 2:
        return None
    kind, pair = value.get("type"), value.get("coordinates")
    if type(kind) is not str or kind != "Point" or pair.__class__ is not list or len(pair) != 2:
        return None
    x, y = pair
    return sphere.from_degrees(x, y) if type(x) is type(y) is float and on_sphere(x, y) else None


def parse_stored(value: Any, *, may_cross: bool = False) -> Geometry | None:
    """Parse a stored value as GeoJSON or a legacy point. Return None if it is neither.

    With `may_cross`, the result can have rings that cross themselves, and misplaced holes.
    """
    try:
        reader = _reader(value, may_cross=may_cross) if value.__class__ is dict else None
        return legacy_point(value, more=True) if reader is None else reader(value)
    except MongoError:
        raise_if_interrupted()
        return None


def read_stored(value: Any) -> Geometry:
    """Parse a value for a 2dsphere index. Raises BadValue (2) if it is malformed."""
    if value.__class__ is dict and "type" in value and not is_number(next(iter(value.values()))):
        return parse_geometry(value)
    x, y = flat_point(value, more=True)
    return Geometry(points=(to_sphere(x, y),), flat=(x, y))


def legacy_point(value: Any, *, more: bool = False) -> Geometry:
    """Parse a coordinate pair. It has a point on the sphere only if it is within range."""
    x, y = flat_point(value, more=more)
    points = (sphere.from_degrees(x, y),) if on_sphere(x, y) else ()
    return Geometry(points=points, flat=(x, y))
