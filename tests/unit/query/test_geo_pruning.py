"""Spatial pruning gives the results of comparing all pairs of edges, with near-linear work."""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Iterator
from itertools import combinations, pairwise, product
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_query.geo import edge_index, match, sphere
from psdb_query.geo.edge_index import EdgeIndex
from psdb_query.geo.geojson import check_new_shape, parse_geometry, parse_stored
from psdb_query.geo.loops import Loop, Polygon, self_crossing
from psdb_query.geo.shapes import Geometry
from psdb_query.geo.sphere import TOLERANCE, Vector
from support.work import calls_of

Ring = list[list[float]]


def shape(kind: str, coordinates: Any) -> Geometry:
    return parse_geometry({"type": kind, "coordinates": coordinates})


def star(x: float, y: float, radii: list[float]) -> Ring:
    step = 2 * math.pi / len(radii)
    ring = [[x + r * math.cos(i * step), y + r * math.sin(i * step)] for i, r in enumerate(radii)]
    return [*ring, ring[0]]


def sawtooth(x: float, count: int, radius: float = 5) -> Ring:
    return star(x, 40, [radius + 0.3 * (i % 2) for i in range(count)])


# -- the definitions, without pruning ----------------------------------------------------------


def side(loop: Loop, p: Vector) -> int:
    """Return 1 inside a loop, 0 on an edge and -1 outside."""
    if any(sphere.distance_to_arc(p, *edge) <= TOLERANCE for edge in loop.edges):
        return 0
    if sphere.angle(loop.inside, p) < TOLERANCE:
        return 1
    crossings = sum(sphere.crossing(loop.inside, p, *edge) is not None for edge in loop.edges)
    return -1 if crossings % 2 else 1


def position(polygon: Polygon, p: Vector) -> int:
    return min([side(polygon.outer, p), *(-side(hole, p) for hole in polygon.holes)])


def positions(polygon: Polygon, other: Polygon) -> Iterator[int]:
    """Yield the position of each vertex of `other` and of each piece of its edges."""
    for a, b in other.edges():
        cuts = [a, b]
        for c, d in polygon.edges():
            cuts += filter(None, [sphere.crossing(a, b, c, d)])
            cuts += [c] * (sphere.distance_to_arc(c, a, b) <= TOLERANCE)
        cuts.sort(key=lambda cut: sphere.angle(a, cut))
        for p in (a, *(sphere.middle(*piece) for piece in pairwise(cuts))):
            yield position(polygon, p)


def contains(first: Polygon, second: Polygon) -> bool:
    excluded = [first.outer.outside, *(hole.inside for hole in first.holes)]
    return -1 not in positions(first, second) and all(position(second, p) < 0 for p in excluded)


def intersects(first: Polygon, second: Polygon) -> bool:
    return any(
        position(a, b.outer.inside) == 1 or 1 in positions(a, b)
        for a, b in ((first, second), (second, first))
    )


# -- equivalence -------------------------------------------------------------------------------


def random_line(rng: random.Random) -> list[Vector]:
    """Return a random walk on a grid, so that shared vertices and overlapping edges are common."""
    step = rng.choice([1e-6, 1e-3, 1.0, 40.0])
    x, y = rng.choice([(0, 0), (179, 10), (30, 89)])
    points = [sphere.from_degrees(x, y)]
    while len(points) < 24:
        x, y = x + step * rng.randint(-2, 2), y + step * rng.randint(-2, 2)
        if sphere.angle(point := sphere.from_degrees(x, y), points[-1]) > TOLERANCE:
            points.append(point)
    return points


def distance_between(a: Vector, b: Vector, c: Vector, d: Vector) -> float:
    # For disjoint arcs of one great circle, rounding can make `crossing` return a point of one.
    at = sphere.crossing(a, b, c, d)
    ends = [(a, c, d), (b, c, d), (c, a, b), (d, a, b), *([(at, a, b)] if at else [])]
    return min(sphere.distance_to_arc(*end) for end in ends)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(30))
@pytest.mark.parametrize("scanned_edges", [0, 256])
def test_searches_find_every_touching_edge(
    seed: int, scanned_edges: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(edge_index, "_SCANNED_EDGES", scanned_edges)
    index = EdgeIndex(random_line(random.Random(seed)))
    touching = {
        (i, j)
        for (i, first), (j, second) in product(enumerate(index.edges), repeat=2)
        if distance_between(*first, *second) <= TOLERANCE
    }
    assert touching <= set(index.pairs(EdgeIndex(index.points)))
    assert touching <= {(i, j) for i, edge in enumerate(index.edges) for j in index.near(*edge)}
    assert {(i, j) for i, j in touching if j > i + 1} <= set(index.own_pairs())


@pytest.mark.parametrize("seed", range(20))
def test_self_crossing_agrees_with_all_pairs(seed: int) -> None:
    rng = random.Random(seed)
    ring = star(10, 20, [rng.uniform(3, 9) for _ in range(30)])[:-1]
    ring[rng.randrange(30)][0] += rng.uniform(-3, 3)
    vertices = [sphere.from_degrees(*point) for point in ring]
    edges = list(pairwise([*vertices, vertices[0]]))
    crossing = [
        (i, j)
        for i, j in combinations(range(30), 2)
        if j - i not in (1, 29) and sphere.arcs_touch(*edges[i], *edges[j])
    ]
    assert self_crossing(vertices) in (crossing or [None])
    assert Loop(vertices).is_simple() == (not crossing)


def random_pair(rng: random.Random) -> tuple[Polygon, Polygon]:
    size = rng.choice([0.001, 1.0, 15.0])
    x, y = rng.uniform(-60, 60), rng.uniform(-10, 10)
    ring = star(x, y, [size * rng.uniform(2, 3) for _ in range(16)])
    holes = [star(x + size, y, [size * 0.3] * 7)] * rng.randrange(2)
    shift, scale = size * rng.uniform(0, 5), size * rng.choice([0.1, 0.5, 1])
    other = rng.choice(
        [
            star(x + shift, y, [scale * rng.uniform(1, 2) for _ in range(14)]),
            star(x + shift / 4, y, [scale * rng.uniform(1, 2) for _ in range(14)]),
            [[x, y], *ring[5:12], [x, y]],  # shares edges from the inside
            [*ring[:3], [x + size * 5, y + size * 3], [x + size * 5, y], ring[0]],  # and outside
            *holes,
        ]
    )
    return shape("Polygon", [ring, *holes]).polygons[0], shape("Polygon", [other]).polygons[0]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(60))
def test_polygon_relations_agree_with_all_pairs(seed: int) -> None:
    first, second = random_pair(random.Random(seed))
    for a, b in (first, second), (second, first):
        left, right = Geometry(polygons=(a,)), Geometry(polygons=(b,))
        assert left.contains(right) == contains(a, b)
        assert left.intersects(right) == intersects(a, b)
        for p in b.outer.vertices:
            assert left.intersects(Geometry(points=(p,))) == (position(a, p) >= 0)


@pytest.mark.parametrize("seed", range(12))
def test_the_inscribed_cap_has_only_inner_points(seed: int) -> None:
    rng = random.Random(seed)
    size, x = rng.choice([1e-4, 0.1, 20]), rng.choice([0, 150])
    ring = star(x, 10, [size * rng.uniform(0.5, 1) for _ in range(rng.choice([3, 4, 40]))])
    if seed % 3 == 0:  # a horseshoe, whose center is outside
        ring = star(x, 10, [size] * 12)[:11] + star(x, 10, [size / 2] * 12)[10::-1]
        ring.append(ring[0])
    loop = shape("Polygon", [ring]).polygons[0].outer
    offsets = [(rng.uniform(-size, size), rng.uniform(-size, size)) for _ in range(300)]
    for p in (sphere.from_degrees(x + dx, 10 + dy) for dx, dy in offsets):
        assert loop.contains(p) == (side(loop, p) >= 0)


@pytest.mark.sweep("2")
@pytest.mark.parametrize("seed", range(40))
def test_deferred_validation_matches_only_valid_polygons(seed: int) -> None:
    rng = random.Random(seed)
    query = shape("Polygon", [star(2, 2, [rng.uniform(1, 6)] * 9)])
    for _ in range(20):  # on a small grid, most rings cross, touch or retrace themselves
        corners = rng.sample([[x, y] for x in range(5) for y in range(5)], rng.randint(3, 6))
        rings = [[*corners, corners[0]], *[star(2, 2, [0.2] * 4)] * rng.randrange(2)]
        for kind, coordinates in ("Polygon", rings), ("MultiPolygon", [rings]):
            value = {"type": kind, "coordinates": coordinates}
            valid = parse_stored(value)
            assert match.intersects(query)(value) == (valid is not None and query.intersects(valid))
            assert match.within(query)(value) == (valid is not None and query.contains(valid))


def test_a_polygon_that_does_not_match_is_not_validated() -> None:
    test = match.intersects(shape("Polygon", [sawtooth(30, 10)]))
    # The first large document compiles a pattern. Another polygon keeps `value` out of the cache.
    assert not test({"type": "Polygon", "coordinates": [sawtooth(1, 200)]})
    value = {"type": "Polygon", "coordinates": [sawtooth(0, 200)]}
    assert calls_of(lambda: test(value)) < 0.6 * calls_of(lambda: parse_geometry(value))


# -- growth ------------------------------------------------------------------------------------


def adjacent_rings(count: int) -> None:
    first, second = (shape("Polygon", [sawtooth(x, count)]) for x in (0, 10.7))
    assert not first.intersects(second)


def nested_rings(count: int) -> None:
    outer, inner = (shape("Polygon", [sawtooth(0, count, radius)]) for radius in (5, 4.9))
    assert outer.contains(inner)


def equal_rings(count: int) -> None:
    ring = star(0, 40, [5.0] * (count // 2))
    assert shape("Polygon", [ring]).contains(shape("Polygon", [ring]))


def nested_lines(count: int) -> None:
    first, second = (shape("LineString", sawtooth(0, count, radius)) for radius in (5, 4.9))
    assert not first.intersects(second)


def many_holes(count: int) -> None:
    holes = [star(x, y, [0.01] * 4) for x, y in star(0, 40, [4.0] * (count // 10))[:-1]]
    check_new_shape({"type": "Polygon", "coordinates": [star(0, 40, [5.0] * (count // 2)), *holes]})


def many_points(count: int) -> None:
    first, second = (shape("MultiPoint", sawtooth(0, count, radius)) for radius in (5, 4.9))
    assert not first.intersects(second)


def invalid_ring(count: int) -> None:
    ring = sawtooth(0, count)
    ring[count // 4][0] += 3
    with pytest.raises(MongoError, match="cross"):
        shape("Polygon", [ring])


@pytest.mark.sweep("many_holes")
@pytest.mark.parametrize(
    "work",
    [
        adjacent_rings,
        nested_rings,
        equal_rings,
        nested_lines,
        many_holes,
        many_points,
        invalid_ring,
    ],
)
def test_ten_times_the_vertices_take_at_most_fifteen_times_the_work(
    work: Callable[[int], None],
) -> None:
    # A smaller ring is scanned instead of searched, which takes fewer calls.
    assert calls_of(lambda: work(2600)) <= 15 * calls_of(lambda: work(260))


@pytest.mark.long
def test_a_densely_sampled_curve_costs_no_more_per_vertex() -> None:
    def work(step: float) -> int:
        curve = [[5 * math.cos(n * step), 40 + 5 * math.sin(n * step)] for n in range(300)]
        polygon = {"type": "Polygon", "coordinates": [[*curve, [0, 40], curve[0]]]}
        return calls_of(lambda: parse_geometry(polygon))

    assert work(2e-5) < 1.3 * work(1e-2)
