"""Bounding caps and rough coverings change no answer, for shapes of every kind, size and place."""

from __future__ import annotations

import math
from itertools import pairwise
from random import Random
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_query.geo import match, sphere
from psdb_query.geo.cells import leaf_of, number_of, span_of
from psdb_query.geo.cover import cover_geometry
from psdb_query.geo.geojson import parse_stored
from psdb_query.geo.regions import Cap
from psdb_query.geo.shapes import Geometry
from psdb_store.indexes import specifications
from support.planner_kit import Kit
from support.work import calls_of

# The antimeridian, a pole, and the center, an edge and a corner of a face of the cube.
PLACES = [(10, 50), (180, -17), (30, 89.9), (0, 0), (45, 0), (-135, 35.264389682754654)]
STRICT = {"type": "name", "properties": {"name": "urn:x-mongodb:crs:strictwinding:EPSG:4326"}}


class Shapes:
    """Generates shapes near one place. Some have vertices on a grid, and some are invalid."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(seed)
        self.x, self.y = rng.choice(PLACES)
        self.unit = rng.choice([1e-5, 1e-3, 0.1, 1, 8])
        self.digits = rng.choice([0, 9, 9])

    def position(self, at: complex) -> list[float]:
        x = self.x + self.unit * round(at.real, self.digits)
        y = self.y + self.unit * round(at.imag, self.digits)
        return [x - 360 * (x > 180) + 360 * (x < -180), max(-90, min(90, y))]

    def ring(self, center: complex, size: float) -> list[list[float]]:
        rng = self.rng
        count, least = rng.choice([3, 4, 9, 40]), rng.choice([1, 0.4])
        turn = math.e ** (rng.choice([2j, -2j]) * math.pi / count)
        ring = [
            self.position(center + size * rng.uniform(least, 1) * turn**n) for n in range(count)
        ]
        if rng.random() < 0.1:
            ring[:2] = ring[1::-1]
        return [*ring, ring[0]]

    def shape(self, size: float, kinds: int = 8) -> dict[str, Any]:
        rng = self.rng
        at = complex(rng.uniform(-4, 4), rng.uniform(-4, 4))
        ring, other = self.ring(at, size), self.ring(at + 2.5 * size, size)
        kind, coordinates = [
            ("Polygon", [ring]),
            ("Polygon", [ring, self.ring(at, size / 3)]),
            ("MultiPolygon", [[ring], [other]]),
            ("LineString", ring[:-1]),
            ("MultiLineString", [ring[:2], other]),
            ("MultiPoint", ring),
            ("Point", ring[0]),
            ("GeometryCollection", None),
        ][rng.randrange(kinds)]
        if coordinates is None:
            return {"type": kind, "geometries": [self.shape(size, 7), self.shape(size, 7)]}
        return {"type": kind, "coordinates": coordinates}

    def stored(self) -> dict[str, Any]:
        return self.shape(self.rng.choice([0.05, 0.5, 2]))

    def region(self) -> dict[str, Any]:
        if self.rng.random() < 0.1:
            return {"type": "Polygon", "coordinates": [self.ring(0, 4)], "crs": STRICT}
        return self.shape(5, self.rng.choice([3, 8]))

    def cap(self) -> Cap:
        return Cap(sphere.from_degrees(self.x, self.y), math.radians(3 * self.unit))


@pytest.mark.sweep("0")
@pytest.mark.parametrize("seed", range(60))
def test_bounding_caps_give_the_answers_of_the_edges(seed: int) -> None:
    shapes = Shapes(seed)
    values = [shapes.stored() for _ in range(30)]
    for region in filter(None, [shapes.cap(), *(parse_stored(shapes.region()) for _ in range(4))]):
        for build, exact in (match.within, region.contains), (match.intersects, region.intersects):
            test = build(region, by_caps=True)
            for value in values:
                valid = parse_stored(value)
                assert test(value) == (valid is not None and exact(valid)), value


def points_of(geometry: Geometry) -> list[sphere.Vector]:
    """Return the vertices, the midpoints of the edges, and a point inside each polygon."""
    edges = [edge for line in geometry.lines for edge in pairwise(line)]
    edges += [edge for polygon in geometry.polygons for edge in polygon.outer.edges]
    inside = [polygon.outer.inside for polygon in geometry.polygons if not polygon.holes]
    return [*geometry.vertices, *(sphere.middle(*edge) for edge in edges), *inside]


@pytest.mark.sweep("0")
@pytest.mark.parametrize("seed", range(60))
def test_coverings_contain_their_shapes(seed: int) -> None:
    shapes = Shapes(seed)
    for geometry in filter(None, (parse_stored(shapes.stored()) for _ in range(20))):
        for is_rough in True, False:
            spans = list(map(span_of, cover_geometry(geometry, 8, is_rough=is_rough)))
            assert len(spans) <= 8
            for number in map(number_of, map(leaf_of, points_of(geometry))):
                assert any(low <= number <= high for low, high in spans)


def indexed_kit() -> Kit:
    return Kit(indexes=[specifications.check({"key": {"v": "2dsphere"}, "name": "v"})])


@pytest.mark.sweep("0")
@pytest.mark.parametrize("seed", range(40))
def test_an_index_finds_what_the_edges_find(seed: int) -> None:
    shapes, kit, stored = Shapes(seed), indexed_kit(), {}
    for number in range(30):
        try:
            kit.insert({"_id": number, "v": (value := shapes.stored())})
        except MongoError:
            continue
        stored[number] = parse_stored(value)
    for value in (shapes.shape(5, 1) for _ in range(4)):
        if (region := parse_stored(value)) is not None:
            for name, exact in (
                ("$geoWithin", region.contains),
                ("$geoIntersects", region.intersects),
            ):
                found = sorted(kit.ids({"v": {name: {"$geometry": value}}}))
                assert found == [number for number, shape in stored.items() if exact(shape)]


def square(size: float) -> dict[str, Any]:
    ring = [[-size, -size], [size, -size], [size, size], [-size, size], [-size, -size]]
    return {"type": "Polygon", "coordinates": [ring]}


def test_an_index_vouches_only_for_its_own_field() -> None:
    kit, inside = indexed_kit(), {"$geoWithin": {"$geometry": square(5)}}
    crossed = {"type": "Polygon", "coordinates": [[[0, 0], [1, 1], [1, 0], [0, 1], [0, 0]]]}
    kit.insert({"_id": 1, "v": square(1), "w": crossed})
    kit.insert({"_id": 2, "v": square(1), "w": square(1)})
    assert kit.ids({"v": inside, "w": inside}) == [2]


def test_a_pair_beyond_the_sphere_has_an_empty_covering() -> None:
    assert cover_geometry(parse_stored([500, 3])) == []


def test_a_search_between_the_points_of_a_multipoint_examines_nothing() -> None:
    kit, points = indexed_kit(), [[x, y] for x in range(6) for y in range(6)]
    kit.insert({"_id": 1, "v": {"type": "MultiPoint", "coordinates": points}})
    for at, count in ([2, 2], 1), ([2.1, 2], 0):
        query = {"v": {"$geoIntersects": {"$geometry": {"type": "Point", "coordinates": at}}}}
        stats = kit.explain(query)["executionStats"]
        assert stats["nReturned"] == stats["totalDocsExamined"] == count


@pytest.mark.parametrize("seed", range(6))
def test_a_large_multipoint_has_few_keys_and_is_found_at_each_point(seed: int) -> None:
    shapes, kit = Shapes(seed), indexed_kit()
    points = [shapes.position(complex(n % 20, n // 20)) for n in range(400)]
    kit.insert({"_id": 1, "v": {"type": "MultiPoint", "coordinates": points}})
    everywhere = {"v": {"$geoWithin": {"$centerSphere": [[0, 0], 4]}}}
    stats = kit.explain(everywhere)["executionStats"]
    assert stats["nReturned"] == 1
    assert 0 < stats["totalKeysExamined"] <= 64
    for at in points[::37]:
        point = {"$geometry": {"type": "Point", "coordinates": at}}
        assert kit.ids({"v": {"$geoIntersects": point}}) == [1]
        assert kit.ids({"v": {"$near": point | {"$maxDistance": 0.01}}}) == [1]


def test_an_indexed_polygon_is_not_validated_again() -> None:
    ring = [[math.cos(n / 100), math.sin(n / 100)] for n in range(600)]
    value, kit = {"type": "Polygon", "coordinates": [[*ring, ring[0]]]}, indexed_kit()
    query = {"v": {"$geoWithin": {"$geometry": square(5)}}}
    kit.insert({"_id": 1, "v": square(1)})
    assert kit.ids(query) == [1]  # the first search imports and compiles
    kit.insert({"_id": 2, "v": value})
    assert calls_of(lambda: kit.ids(query)) < calls_of(lambda: parse_stored(value))


def test_a_search_beside_a_long_diagonal_line_examines_nothing() -> None:
    kit, points = indexed_kit(), [[10 + n / 200, 20 + n / 200] for n in range(200)]
    kit.insert({"_id": 1, "v": {"type": "LineString", "coordinates": points}})
    for at, count in (points[0], 1), (points[48], 1), (points[-1], 1), ([10, 21], 0), ([11, 20], 0):
        query = {"v": {"$geoIntersects": {"$geometry": {"type": "Point", "coordinates": at}}}}
        stats = kit.explain(query)["executionStats"]
        assert stats["nReturned"] == stats["totalDocsExamined"] == count
