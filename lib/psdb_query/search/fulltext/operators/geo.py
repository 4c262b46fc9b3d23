"""The operators `geoWithin` and `geoShape`."""

from __future__ import annotations

from collections.abc import Callable

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, distinct
from psdb_query.search.fulltext.index.geometry import (
    InvalidShapeError,
    Point,
    Shape,
    decode_shape,
    meters_from,
    parse_shape,
)
from psdb_query.search.fulltext.matching.matches import Matches, constant
from psdb_query.search.fulltext.matching.paths import parse_plain_paths
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher, each_path
from psdb_query.search.model import search_error
from psdb_query.search.options import Options
from psdb_query.search.slices import pace_elements


def _parse_geometry(parent: Options, name: str, allowed: tuple[str, ...] | None = None) -> Shape:
    with parent.child(name) as options:
        options.value("coordinates")
        if allowed is None:
            options.string("type")
        else:
            options.choice("type", allowed)
    try:
        return parse_shape(options.raw)
    except InvalidShapeError as error:
        raise options.error(str(error)) from None


def parse_point(parent: Options, name: str) -> Point:
    longitude, latitude = _parse_geometry(parent, name, ("Point",)).edges[0, :2].tolist()
    return longitude, latitude


def stored_points(searcher: Searcher, path: str) -> tuple[Array, Array]:
    """Return the document of each live point, and the points as rows."""
    if "geo" not in searcher.level.types_at(path):
        raise search_error(f"Path '{path}' needs to be indexed as geo")
    (docs, longitudes), (_, latitudes) = (
        searcher.entries(path, kind) for kind in ("longitude", "latitude")
    )
    return docs, np.column_stack((longitudes, latitudes))


def _parse_region(options: Options) -> Callable[[Array], Array]:
    kind = options.one_of(("box", "circle", "geometry"))
    if kind == "geometry":
        return _parse_geometry(options, kind, ("Polygon", "MultiPolygon")).covers
    with options.child(kind) as region:
        if kind == "circle":
            center, radius = parse_point(region, "center"), region.number("radius", low=0)
        else:
            west, south = parse_point(region, "bottomLeft")
            east, north = parse_point(region, "topRight")

    def covers(points: Array) -> Array:
        pace_elements(4 * len(points))
        if kind == "circle":
            return meters_from(center, points) <= radius
        xs, ys = points.T
        # A box whose western edge is east of its eastern edge crosses the antimeridian.
        across = (xs >= west) & (xs <= east) if west <= east else (xs >= west) | (xs <= east)
        return np.asarray(across & (ys >= south) & (ys <= north))

    return covers


def parse_geo_within(options: Options) -> Operator:
    paths, covers = parse_plain_paths(options), _parse_region(options)

    def match(searcher: Searcher, path: str) -> Matches:
        docs, points = stored_points(searcher, path)
        within = covers(points)
        return constant(distinct(docs[within]), f"geoWithin({path})")

    return each_path(paths, match)


def parse_geo_shape(options: Options) -> Operator:
    paths = parse_plain_paths(options)
    relation = options.choice("relation", ("contains", "disjoint", "intersects", "within"))
    query = _parse_geometry(options, "geometry")
    if relation == "within" and not query.has_area:
        raise options.error(
            "must be a Polygon or a MultiPolygon for the relation within", "geometry"
        )

    def relates(shape: Shape) -> bool:
        if relation == "contains":
            return shape.contains(query)
        return (query.contains if relation == "within" else query.intersects)(shape)

    def match(searcher: Searcher, path: str) -> Matches:
        point_docs, points = stored_points(searcher, path)
        if not searcher.level.types_at(path)["geo"].index_shapes:
            raise search_error(f"Path '{path}' needs to be indexed as geo with indexShapes=true")
        points_related = query.covers(points)
        if relation == "contains":
            points_related &= (query.edges.reshape(-1, 2) == query.edges[0, :2]).all()
        some, not_all = (
            searcher.mask(point_docs[one]) for one in (points_related, ~points_related)
        )
        for placed in searcher.columns(path, "shape"):
            shapes = placed.column.dictionary.load()
            for doc, ordinal in zip(*placed.entries(), strict=True):
                related = relates(decode_shape(shapes[ordinal]))
                (some if related else not_all)[doc] = True
                pace(5)
        found = {"within": some & ~not_all, "disjoint": not_all & ~some}.get(relation, some)
        return constant(np.flatnonzero(found), f"geoShape({path})")

    return each_path(paths, match)
