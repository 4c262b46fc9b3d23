"""Pushdown of a leading `$geoNear` into a query that a geospatial index answers in order."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from msgspec.structs import replace

from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import pausable
from psdb_query.filters import Filter, tree
from psdb_query.stages.streaming.slicing import LimitStage
from psdb_query.stages.table import STAGES
from psdb_shardsvr.planning.indexes import ready_indexes
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_query.stages.geo_near import GeoNearStage

_KINDS: Final = ("2d", "2dsphere")


@pausable
def plan_nearest_first(source: ReadSource, read: Read) -> ReadPlan | None:
    """Return the plan for a leading `$geoNear`, if there is one. Raises like `geo_index`."""
    stages, collection = read.stages, source.state.collection
    if not stages or not STAGES[stages[0].name].needs_index:
        return None
    stage = cast("GeoNearStage", stages[0])
    path = geo_index(collection, collection.ns, stage.key, read.context.version)
    condition = stage.point(read.env)
    near = tree.Near(path, condition, {"$geoNear": stage.spec["near"]})
    others = [each.tree for each in (read.filter, stage.match and stage.match.filter) if each]
    chosen = Filter({"$geoNear": stage.spec}, tree.And((*others, near)), read.context)
    limit = stages[1].count if len(stages) > 1 and isinstance(stages[1], LimitStage) else None
    access = source.plan(replace(read, filter=chosen), limit=limit)
    return ReadPlan(source, read, access, read.after_filter, nearest_first=(path, condition))


def geo_index(collection: Collection | None, ns: str, key: str | None, version: Version) -> str:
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
    indexes = list(ready_indexes(collection))
    if Former.HIDDEN_GEO_INDEXES.applies(version):
        indexes = [index for index in collection.indexes.values() if index.ready]
    # As in MongoDB, a 2d index takes precedence over a 2dsphere index.
    for kind in _KINDS:
        found = [index for index in indexes if kind in index.key_pattern.values()]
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
