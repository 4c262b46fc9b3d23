"""The names of the query optimizations, each of which has a switch and a use counter.

With all of them off, a member scans each collection and runs the stages as written. That is the
reference for their answers. See `CompileContext.uses` and `psdb_server.optimizations`.
"""

from __future__ import annotations

from typing import Final

QUERY_OPTIMIZATIONS: Final = {
    # Expressions
    "dateShapes": "Tries only the forms of a date that the positions of its digits permit",
    "boundingCaps": "Compares a shape's bounding cap and a few vertices with a region first",
    "mergeEqualities": "Evaluates an `$or` of many equalities of one field as an `$in`",
    "plainPatterns": "Matches a pattern whose backtracking is bounded without a time limit",
    "probeContainers": "Ends the comparison with an object or an array at its first difference",
    # Rewrites, in `optimizer`
    "mergeMatches": "Merges adjacent `$match` stages",
    "matchIntoUnion": "Applies a `$match` to both inputs of a `$unionWith`",
    "moveMatch": "Moves conditions ahead of a stage that does not affect them",
    "prefilterJoins": "Copies conditions that can fail ahead of joins and other stages",
    "unwindInLookup": "Lets a `$lookup` unwind its own result",
    "dropSort": "Drops the first of two adjacent `$sort` stages",
    "limitInSort": "Combines `$sort` and `$limit` into a top-k sort",
    "moveTopK": "Moves a top-k sort ahead of a join, or of a stage that only adds fields",
    "limitBeforeSkip": "Moves a `$limit` ahead of a `$skip`",
    "mergeLimits": "Merges adjacent `$limit` stages",
    "mergeSkips": "Merges adjacent `$skip` stages",
    "moveSlice": "Moves `$limit`, `$skip` and `$sample` ahead of a one-to-one stage",
    "mergeAdditions": "Merges adjacent `$addFields` stages that are independent",
    "pruneFields": "Lets scans, `$unwind`, `$lookup` and `mapReduce` drop the fields nothing reads",
    # Access rules, in `psdb_shardsvr.reads.access_rules`
    "storedCount": "Takes an unfiltered count from the collection's size",
    "laterSortPushdown": "Takes the documents of a top-k sort behind projections from an index",
    "cachedLookup": "Finds a few matches by the lookup plan of the filter's shape",
    "distinctScan": "Reads one index entry for each key of a `$group` without accumulators",
    "groupScan": "Chooses an index in which to read only the ends of each group",
    "countScan": "Counts index entries for stages that read no field",
    "sortPushdown": "Takes the order of a `$sort` from an index",
    "slicePushdown": "Applies `$skip` and `$limit` in the query plan",
    "filterPushdown": "Applies a leading `$match` in the query plan",
    "sortedGroupScan": "Reads only the ends of each group in the index that provides a `$sort`",
    "deferredFilter": "Leaves the expressions of a collection scan to the `$match` stage",
    "seriesEnds": "Reads only the ends of each series, for a `$group` or a top-k sort on time",
    "seriesScan": "Decides the conditions on metadata once for each series of a time series",
    "zoneMap": "Skips the zones of a time series whose times cannot be in the result",
    # The planner
    "idLookup": "Finds a document by its `_id` without comparing plans",
    "indexScans": "Considers indexes that neither a hint nor an operator requires",
    "broadScans": "Scans columns instead of a large part of an index, if the order is irrelevant",
    "trustedBounds": "Does not check the conditions that index bounds enforce",
    "validatedShapes": "Does not validate the polygons that a 2dsphere index has accepted",
    "orphanMask": "Recognizes orphans by their record ids, without decoding them",
    # The column cache, in `psdb_store.columns`
    "gatheredColumns": "Takes the values of records that an index selects from cached columns",
    "rereadRecords": "Caches the records from which a second scan extracts columns",
    # Vectorized execution, in `columnar`
    "combinedBatches": "Combines small batches of columns ahead of a `$group` or `$sort`",
    # Joins, in `stages.joins`
    "hashJoin": "Joins by equality for many local documents at once",
    "filteredHashJoin": "Hashes only the foreign documents that match a few local ones",
    "indexJoin": "Fetches the foreign documents for many local ones through an index",
    "expandViews": "Joins a view through the indexes and shards of its collection",
    "plannedSubqueries": "Plans a query for each local document that has many matches",
    "uncorrelatedCache": "Runs a sub-pipeline that uses no variable once",
    "prefixCache": "Runs the stages before the first use of a variable once",
    "fullRead": "Replaces the queries of a join with one read, once they have cost as much",
    "subqueryCache": "Reuses the result of a subquery for equal values",
    # Splits, in `pipeline_split` and the router
    "splitFacet": "Has the shards send only a page or a count to a `$facet`",
    "splitGroup": "Has the shards aggregate partially",
    "groupOnShards": "Has the shards finish a `$group` whose key contains the shard key",
    "joinOnShard": "Has the shard of an unsharded collection join and group batches of documents",
    "joinByShardKey": "Has each shard join and group the documents that match its shard keys",
    "batchedMerge": "Merges the partial states of a `$group` a column at a time",
    "splitSample": "Has the shards sample",
    "splitSort": "Has the shards sort",
    "splitLimit": "Has the shards apply a `$limit`",
    "splitSubPipeline": "Splits the sub-pipeline of a join like any other pipeline",
    "firstOfGroups": "Has the shards send only the first sorted document of each group",
    "shardProjection": "Has the shards send only the fields that the router reads",
}
