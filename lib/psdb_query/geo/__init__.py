"""Geospatial queries: GeoJSON and legacy shapes, on the sphere and in the plane.

`sphere`, `loops` and `shapes` implement spherical geometry, in which edges are great-circle arcs as
in MongoDB. `geojson` parses shapes, `parse` turns query operands into `regions`, and `match`
compiles predicates. `cells` and `cover` support 2dsphere indexes, and `grid` supports 2d indexes.
"""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_query.geo import geojson, match, parse  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
