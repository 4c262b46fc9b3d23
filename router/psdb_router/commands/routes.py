"""The commands that shards run: where the router sends each.

A route without `by` forwards to the database's primary shard. A `by` takes care of commands
that need more; it may return NotImplemented to let the plain forwarding go on.
"""

from __future__ import annotations

from typing import Final

from psdb_router.commands.forwarding import Route
from psdb_router.commands.routed import aggregate, catalog, cursors, reads, writes
from psdb_router.commands.routed.bulk_write import bulk_write
from psdb_router.commands.routed.find_and_modify import find_and_modify

COMMANDS: Final = (
    Route(
        "aggregate",
        custom=aggregate.aggregate,
        sharded=aggregate.aggregate_sharded,
        opens_cursor=True,
        read_concern=True,
        write_concern=True,
        api_v1=True,
        help="Run an aggregation pipeline.",
    ),
    Route(
        "bulkWrite",
        custom=bulk_write,
        opens_cursor=True,
        database_level=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Insert, update and delete over several collections.",
    ),
    Route(
        "collMod",
        sharded=catalog.on_all,
        write_concern=True,
        api_v1=True,
        alters_metadata=True,
        help="Change options of a collection.",
    ),
    Route(
        "collStats",
        custom=catalog.coll_stats,
        sharded=catalog.coll_stats_sharded,
        help="Sizes of a collection.",
    ),
    Route(
        "convertToCapped",
        alters_metadata=True,
        sharded=catalog.refuse,
        write_concern=True,
        help="Make a collection capped.",
    ),
    Route("count", sharded=reads.count, read_concern=True, api_v1=True, help="Count documents."),
    Route(
        "create",
        sharded=catalog.on_one,
        creates=True,
        write_concern=True,
        api_v1=True,
        help="Create a collection or a view.",
    ),
    Route(
        "createIndexes",
        sharded=catalog.create_indexes,
        creates=True,
        write_concern=True,
        api_v1=True,
        alters_metadata=True,
        help="Create indexes.",
    ),
    Route(
        "dataSize",
        custom=catalog.data_size,
        database_level=True,
        help="Size of a collection's documents.",
    ),
    Route("dbStats", custom=catalog.db_stats, database_level=True, help="Sizes of a database."),
    Route(
        "delete",
        custom=writes.write,
        sharded=writes.write_sharded,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Delete documents.",
    ),
    Route(
        "deleteIndexes",
        sharded=catalog.drop_indexes,
        write_concern=True,
        alters_metadata=True,
        help="The old name of dropIndexes.",
    ),
    Route(
        "distinct", sharded=reads.distinct, read_concern=True, help="Distinct values of a field."
    ),
    Route(
        "drop",
        custom=catalog.drop,
        sharded=catalog.drop_sharded,
        drops=True,
        alters_metadata=True,
        write_concern=True,
        api_v1=True,
        help="Drop a collection.",
    ),
    Route(
        "dropDatabase",
        custom=catalog.drop_database,
        database_level=True,
        write_concern=True,
        api_v1=True,
        help="Drop a database.",
    ),
    Route(
        "dropIndexes",
        sharded=catalog.drop_indexes,
        write_concern=True,
        api_v1=True,
        alters_metadata=True,
        help="Drop indexes.",
    ),
    Route(
        "explain",
        custom=catalog.explain,
        database_level=True,
        api_v1=True,
        help="Tell what a command would do.",
    ),
    Route("filemd5", help="Digest a GridFS file."),
    Route(
        "find",
        sharded=reads.find,
        opens_cursor=True,
        read_concern=True,
        api_v1=True,
        help="Find documents.",
    ),
    Route(
        "findAndModify",
        sharded=find_and_modify,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Update or remove one document and return it.",
    ),
    Route(
        "getMore",
        custom=cursors.get_more,
        database_level=True,
        api_v1=True,
        help="Return the next batch of a cursor.",
    ),
    Route(
        "insert",
        custom=writes.write,
        sharded=writes.write_sharded,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Insert documents.",
    ),
    Route(
        "killCursors",
        custom=cursors.kill_cursors,
        database_level=True,
        api_v1=True,
        help="Close cursors.",
    ),
    Route(
        "listCollections",
        opens_cursor=True,
        database_level=True,
        api_v1=True,
        help="List a database's collections.",
    ),
    Route(
        "listIndexes",
        sharded=catalog.on_one,
        opens_cursor=True,
        api_v1=True,
        help="List a collection's indexes.",
    ),
    Route(
        "mapReduce",
        custom=aggregate.map_reduce,
        creates=True,
        read_concern=True,
        write_concern=True,
        help="Run map and reduce functions in JavaScript.",
    ),
    Route("planCacheClear", sharded=catalog.on_all, help="Forget plans."),
    Route("planCacheClearFilters", sharded=catalog.on_all, help="Take index filters away."),
    Route("planCacheListFilters", sharded=catalog.on_all, help="List index filters."),
    Route(
        "planCacheSetFilter",
        sharded=catalog.on_all,
        help="Set the indexes that queries of a shape may use.",
    ),
    Route(
        "renameCollection",
        custom=catalog.rename_collection,
        database_level=True,
        write_concern=True,
        help="Rename a collection.",
    ),
    Route(
        "setIndexCommitQuorum", sharded=catalog.on_all, help="Change the quorum of an index build."
    ),
    Route(
        "update",
        custom=writes.write,
        sharded=writes.write_sharded,
        creates=True,
        write_concern=True,
        api_v1=True,
        retryable=True,
        help="Update documents.",
    ),
    Route(
        "validate",
        sharded=catalog.validate_sharded,
        help="Check that a collection's records and indexes agree.",
    ),
)
ROUTES: Final[dict[str, Route]] = {row.name: row for row in COMMANDS}
