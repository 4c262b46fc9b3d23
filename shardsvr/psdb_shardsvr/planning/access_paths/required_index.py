"""Plans for `$near` and `$text`, which require a geospatial index and a text index."""

from __future__ import annotations

import sys
from functools import partial
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.bounds.index import Predicates
from psdb_query.describe import text_of
from psdb_query.filters import tree
from psdb_server.arguments.natural_order import natural_direction
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths import enumeration
from psdb_shardsvr.planning.access_paths.enumeration import Candidate
from psdb_shardsvr.planning.indexes import (
    Access,
    access_of,
    is_identified_by,
    satisfies_partial_filter,
    usable_indexes,
)
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import Selector, Stage

_NEAR_STAGES: Final = {"2d": "GEO_NEAR_2D", "2dsphere": "GEO_NEAR_2DSPHERE"}


@pausable
def candidates(query: Query, predicates: Predicates) -> list[Candidate] | None:
    """Return the candidates for a `$near` or `$text` query, or None for any other query.

    Raises NoQueryExecutionPlans (291) if the `$near` path has no geospatial index, and
    IndexNotFound (27) if `$text` has no text index.
    """
    if query.filter.text is not None:
        from psdb_shardsvr.planning.access_paths import text

        return [text.candidate(query, predicates)]
    if query.filter.near is None:
        return None
    if natural_direction(query.hint) is not None:
        raise MongoError(Code.BAD_VALUE, "geoNear expression not allowed with $natural hint")
    found = [
        Candidate(_near_node(query, index_access, predicates), sorted=query.sort is None)
        for index_access in _near_accesses(query, predicates)
    ]
    if not found:
        raise _no_index_error(query)
    return found


def _no_index_error(query: Query) -> MongoError:
    """Return the error in MongoDB 8.0's format, from which Parse Server extracts the field name."""
    near = query.filter.near
    assert near is not None
    sort = {} if query.sort is None else query.sort.spec
    projection = {} if query.projection is None else query.projection.spec
    return MongoError(
        Code.NO_QUERY_EXECUTION_PLANS,
        f"error processing query: ns={query.collection.ns}Tree: GEONEAR  field={near.path} "
        f"maxdist={min(near.max_distance, sys.float_info.max):g} "
        f"isNearSphere={int(near.spherical)}\nSort: {text_of(sort)}\nProj: {text_of(projection)}\n"
        " planner returned error :: caused by :: unable to find index for $geoNear query",
    )


def _near_accesses(query: Query, predicates: Predicates) -> list[Access]:
    near = query.filter.near
    assert near is not None
    found = []
    for index in usable_indexes(query):
        kind = index.key_pattern.get(near.path)
        if not _supports_distance(kind, query) or (
            query.hint and not is_identified_by(index, query.hint)
        ):
            continue
        leading = next(iter(index.key_pattern))
        if leading != near.path and not predicates.has_positive(leading):
            continue
        index_access = access_of(query, index, predicates, forced=True)
        if index_access is not None and satisfies_partial_filter(query, index, predicates):
            found.append(index_access)
    return found


def _supports_distance(kind: Any, query: Query) -> bool:
    """Return whether an index field of this kind supports the query's type of distance."""
    assert query.filter.near is not None
    condition = query.filter.near.condition
    if kind == "2d":
        return not condition.is_geojson
    return bool(kind == "2dsphere") and condition.spherical


def _near_node(query: Query, found: Access, predicates: Predicates) -> nodes.GeoNear:
    near = query.filter.near
    assert near is not None
    index = found.index
    residual = enumeration.residual_of(predicates, frozenset())
    stage = _NEAR_STAGES[index.key_pattern[near.path]]
    return nodes.GeoNear(index, residual, partial(_open_near, found), stage)


def _open_near(found: Access, query: Query) -> Stage:
    from psdb_shardsvr.planning.stages.geo_near import InPlane, Nearest, NearTarget, OnSphere, Space
    from psdb_store.indexes.geo import grid_of

    near = query.filter.near
    assert near is not None
    index = found.index
    flat = index.key_pattern[near.path] == "2d"
    condition = near.condition
    space: Space = InPlane(condition, grid_of(index.spec)) if flat else OnSphere(condition)
    target = NearTarget(
        found,
        near.path,
        list(index.key_pattern).index(near.path),
        space,
        near.min_distance,
        near.max_distance,
        near.distance,
    )
    if type(query.filter.tree) is tree.Near:
        return Nearest(query, target, None)
    return Nearest(query, target, Selector(query, query.filter.answered_by_index()))


@pausable
def text_score(query: Query, document: Document) -> float:
    """Return the score of a document that matches a `$text` query."""
    from psdb_shardsvr.planning.access_paths import text

    return text.score_of(query, document)
