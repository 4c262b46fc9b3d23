"""The table of commands that shards run, with the routing properties and handlers of each."""

from __future__ import annotations

from typing import Final

from psdb_router.commands.forwarding import Route, route_for
from psdb_router.commands.routed import (
    aggregate,
    catalog,
    cursors,
    gridfs,
    indexes,
    reads,
    search_indexes,
    writes,
)
from psdb_router.commands.routed.bulk_write import bulk_write
from psdb_router.commands.routed.find_and_modify import find_and_modify

COMMANDS: Final = (
    route_for(
        "aggregate",
        custom=aggregate.aggregate,
        sharded=aggregate.aggregate_sharded,
        collated=True,
        opens_cursor=True,
    ),
    route_for("bulkWrite", custom=bulk_write, opens_cursor=True, database_level=True),
    route_for(
        "collMod", custom=indexes.unsharded_before_8_0, sharded=indexes.alter, alters_metadata=True
    ),
    route_for("collStats", custom=catalog.coll_stats, sharded=catalog.coll_stats_sharded),
    route_for("convertToCapped", sharded=catalog.convert_to_capped, alters_metadata=True),
    route_for("count", custom=reads.count_unsharded, sharded=reads.count, collated=True),
    route_for("create", sharded=catalog.on_any_shard, creates=True),
    route_for(
        "createIndexes",
        custom=indexes.unsharded_before_8_0,
        sharded=indexes.create_indexes,
        creates=True,
        alters_metadata=True,
    ),
    route_for("createSearchIndexes", sharded=search_indexes.change, alters_metadata=True),
    route_for("dataSize", custom=catalog.data_size, database_level=True),
    route_for("dbStats", custom=catalog.db_stats, database_level=True),
    route_for("delete", sharded=writes.write_sharded),
    route_for("deleteIndexes", sharded=indexes.alter, alters_metadata=True),
    route_for("distinct", sharded=reads.distinct, collated=True),
    route_for(
        "drop", custom=catalog.drop, sharded=catalog.drop_sharded, drops=True, alters_metadata=True
    ),
    route_for("dropDatabase", custom=catalog.drop_database, database_level=True),
    route_for(
        "dropIndexes",
        custom=indexes.unsharded_before_8_0,
        sharded=indexes.alter,
        alters_metadata=True,
    ),
    route_for("dropSearchIndex", sharded=search_indexes.change, alters_metadata=True),
    route_for("explain", custom=catalog.explain, database_level=True),
    route_for("filemd5", custom=gridfs.file_md5, database_level=True),
    route_for("find", sharded=reads.find, collated=True, opens_cursor=True),
    route_for("findAndModify", sharded=find_and_modify, collated=True, creates=True),
    route_for("getMore", custom=cursors.get_more, database_level=True),
    route_for("insert", sharded=writes.write_sharded, creates=True),
    route_for("killCursors", custom=cursors.kill_cursors, database_level=True),
    route_for("listCollections", opens_cursor=True, database_level=True),
    route_for("listIndexes", sharded=catalog.on_any_shard, opens_cursor=True),
    route_for("listSearchIndexes", sharded=catalog.on_any_shard, opens_cursor=True),
    route_for("mapReduce", custom=aggregate.map_reduce, creates=True),
    route_for("planCacheClear", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded),
    route_for(
        "planCacheClearFilters", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded
    ),
    route_for(
        "planCacheListFilters", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded
    ),
    route_for("planCacheSetFilter", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded),
    route_for("renameCollection", custom=catalog.rename_collection, database_level=True),
    route_for("setIndexCommitQuorum", sharded=catalog.on_all),
    route_for("splitVector", custom=catalog.split_vector, database_level=True),
    route_for("update", sharded=writes.write_sharded, creates=True),
    route_for("updateSearchIndex", sharded=search_indexes.change, alters_metadata=True),
    route_for("validate", custom=catalog.validate, sharded=catalog.validate_sharded),
)
ROUTES: Final[dict[str, Route]] = {row.name: row for row in COMMANDS}
