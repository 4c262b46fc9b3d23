"""Pushdown of a leading `$geoNear` into a query that a geospatial index answers in order."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_query.context import Env
from psdb_query.filters import Filter, tree
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.streaming.match import MatchStage
from psdb_query.stages.streaming.slicing import LimitStage
from psdb_shardsvr.planning.indexes import ready_indexes
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_query.geo.regions import NearPoint

_KINDS: Final = ("2d", "2dsphere")


class NearSource(Struct, frozen=True):
    """The query that replaces a leading `$geoNear`.

    Args:
        path: The field that holds the geometries.
        condition: The point and the distance limits.
        filter: The complete filter.
        at: The index of the `$geoNear` stage.
        limit: The maximum number of documents needed, or None.
    """

    path: str
    condition: NearPoint
    filter: Filter
    at: int
    limit: int | None


def nearest_first(collection: Collection, pipeline: Pipeline, env: Env) -> NearSource | None:
    """Return the query for a leading `$geoNear`, or None if there is no such stage.

    Raises IndexNotFound (27) if there is no geospatial index, or the choice is ambiguous.
    """
    stages = pipeline.stages
    ahead = stages[0] if stages and isinstance(stages[0], MatchStage) else None
    at = 0 if ahead is None else 1
    stage = stages[at] if at < len(stages) else None
    if stage is None or stage.name != "$geoNear":
        return None
    from psdb_query.stages.geo_near import GeoNearStage  # it imports all of the geometry code

    if not isinstance(stage, GeoNearStage):
        return None
    path = geo_index(collection, collection.ns, stage.key)
    condition = stage.point(env)
    near = tree.Near(path, condition, {"$geoNear": stage.spec["near"]})
    matches = [match.filter.tree for match in (ahead, stage.match) if match is not None]
    whole = tree.And((*matches, near))
    spec = {"$geoNear": stage.spec}
    chosen = Filter(spec, whole, pipeline.context.expressions)
    behind = stages[at + 1] if at + 1 < len(stages) else None
    limit = behind.count if isinstance(behind, LimitStage) else None
    return NearSource(path, condition, chosen, at, limit)


def geo_index(collection: Collection | None, ns: str, key: str | None) -> str:
    """Return the field that `$geoNear` uses: `key`, or that of the only geospatial index.

    Raises NamespaceNotFound (26) or IndexNotFound (27).
    """
    if collection is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND,
            f"$geoNear requires a geo index to run, but {ns} does not exist",
        )
    if key is not None:
        return key
    # As in MongoDB, a 2d index takes precedence over a 2dsphere index.
    for kind in _KINDS:
        found = [index for index in ready_indexes(collection) if kind in index.key_pattern.values()]
        if len(found) > 1:
            raise MongoError(
                Code.INDEX_NOT_FOUND,
                f"There is more than one {kind} index on {ns}; unsure which to use for $geoNear",
            )
        for index in found:
            return next(name for name, value in index.key_pattern.items() if value == kind)
    raise MongoError(
        Code.INDEX_NOT_FOUND, "$geoNear requires a 2d or 2dsphere index, but none were found"
    )
