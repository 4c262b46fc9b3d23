"""The table of commands that shards run, with the routing properties and handlers of each."""

from __future__ import annotations

from typing import Final

from psdb_router.commands.forwarding import Route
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
    Route(
        "aggregate",
        custom=aggregate.aggregate,
        sharded=aggregate.aggregate_sharded,
        collated=True,
        opens_cursor=True,
        read_concern=True,
        write_concern=True,
        api_v1=True,
    ),
    Route(
        "bulkWrite",
        custom=bulk_write,
        opens_cursor=True,
        database_level=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
    ),
    Route("collMod", sharded=indexes.alter, write_concern=True, api_v1=True, alters_metadata=True),
    Route("collStats", custom=catalog.coll_stats, sharded=catalog.coll_stats_sharded),
    Route(
        "convertToCapped",
        sharded=catalog.convert_to_capped,
        alters_metadata=True,
        write_concern=True,
    ),
    Route(
        "count",
        custom=reads.count_unsharded,
        sharded=reads.count,
        collated=True,
        read_concern=True,
        api_v1=True,
    ),
    Route("create", sharded=catalog.on_any_shard, creates=True, write_concern=True, api_v1=True),
    Route(
        "createIndexes",
        sharded=indexes.create_indexes,
        creates=True,
        write_concern=True,
        api_v1=True,
        alters_metadata=True,
    ),
    Route("createSearchIndexes", sharded=search_indexes.change, alters_metadata=True),
    Route("dataSize", custom=catalog.data_size, database_level=True),
    Route("dbStats", custom=catalog.db_stats, database_level=True),
    Route("delete", sharded=writes.write_sharded, write_concern=True, api_v1=True, retryable=True),
    Route("deleteIndexes", sharded=indexes.alter, write_concern=True, alters_metadata=True),
    Route("distinct", sharded=reads.distinct, collated=True, read_concern=True),
    Route(
        "drop",
        custom=catalog.drop,
        sharded=catalog.drop_sharded,
        drops=True,
        alters_metadata=True,
        write_concern=True,
        api_v1=True,
    ),
    Route(
        "dropDatabase",
        custom=catalog.drop_database,
        database_level=True,
        write_concern=True,
        api_v1=True,
    ),
    Route(
        "dropIndexes", sharded=indexes.alter, write_concern=True, api_v1=True, alters_metadata=True
    ),
    Route("dropSearchIndex", sharded=search_indexes.change, alters_metadata=True),
    Route("explain", custom=catalog.explain, database_level=True, api_v1=True),
    Route("filemd5", custom=gridfs.file_md5, database_level=True),
    Route(
        "find", sharded=reads.find, collated=True, opens_cursor=True, read_concern=True, api_v1=True
    ),
    Route(
        "findAndModify",
        sharded=find_and_modify,
        collated=True,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
    ),
    Route("getMore", custom=cursors.get_more, database_level=True, api_v1=True),
    Route(
        "insert",
        sharded=writes.write_sharded,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
    ),
    Route("killCursors", custom=cursors.kill_cursors, database_level=True, api_v1=True),
    Route("listCollections", opens_cursor=True, database_level=True, api_v1=True),
    Route("listIndexes", sharded=catalog.on_any_shard, opens_cursor=True, api_v1=True),
    Route("listSearchIndexes", sharded=catalog.on_any_shard, opens_cursor=True),
    Route(
        "mapReduce",
        custom=aggregate.map_reduce,
        creates=True,
        read_concern=True,
        write_concern=True,
    ),
    Route("planCacheClear", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded),
    Route("planCacheClearFilters", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded),
    Route("planCacheListFilters", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded),
    Route("planCacheSetFilter", custom=catalog.plan_cache, sharded=catalog.plan_cache_sharded),
    Route(
        "renameCollection",
        custom=catalog.rename_collection,
        database_level=True,
        write_concern=True,
    ),
    Route("setIndexCommitQuorum", sharded=catalog.on_all),
    Route("splitVector", custom=catalog.split_vector, database_level=True),
    Route(
        "update",
        sharded=writes.write_sharded,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
    ),
    Route("updateSearchIndex", sharded=search_indexes.change, alters_metadata=True),
    Route("validate", custom=catalog.validate, sharded=catalog.validate_sharded),
)
ROUTES: Final[dict[str, Route]] = {row.name: row for row in COMMANDS}
