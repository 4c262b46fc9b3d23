"""The behavior of older versions of MongoDB that a later one has changed.

Code asks whether a row applies, and compares no versions itself. The manual lists these rows.
A command, stage or operator that a version lacks is declared in its own table, as `since`.
"""

from __future__ import annotations

from enum import Enum

from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.version_errors import unavailable

V8_0, V8_3 = Version.V8_0, Version.V8_3


class _Row(Enum):
    def __init__(self, changed_in: Version, description: str) -> None:
        self.changed_in = changed_in
        self.description = description

    def applies(self, version: Version) -> bool:
        return version < self.changed_in


class Former(_Row):
    """Different answers."""

    NULL_MATCHES_UNDEFINED = V8_0, "`{v: null}` matches undefined, and `$lookup` joins them."
    RANKS_BY_VALUE = V8_0, "`$rank` and `$denseRank` distinguish null from missing."
    UTC_SUFFIX = V8_0, "`$dateToString` with a time zone and no format appends `Z`."
    INTEGER_REMAINDER = V8_0, "`$mod: [1, 2.0]` is an integer."
    DENSIFIED_BOUND = V8_0, "`$densify` with equal bounds adds a document."
    FALSE_FILTER_SCANS = V8_0, "A filter such as `{a: {$in: []}}` scans, and goes to all shards."
    SINGLE_INSERT_ENTRIES = V8_0, "The oplog has an entry for each inserted document."
    APPLY_OPS_UPSERTS = V8_3, "`applyOps` accepts `alwaysUpsert`, which is true by default."
    NO_NAMESPACE_TYPE = V8_0, "A `create` event has no `nsType`."
    ONLY_RAW_RESULTS = V8_0, "A router reports the results of index commands only in `raw`."
    READERS_PREPARE = V8_0, "A transaction that reads from a second shard creates no collection."
    FILL_SPANS_PARTITIONS = (
        V8_0,
        "A linear fill fails if a partition starts with the previous one's last sort value.",
    )
    DOCUMENTS_REPLACE_SOURCE = (
        V8_0,
        "`$lookup` and `$unionWith` ignore their collection if `$documents` comes first.",
    )
    MOVE_PRIMARY_DROPS = V8_0, "`movePrimary` causes a `drop` event for each collection it moves."
    SINGLE_SHARD_WRITES = (
        V8_0,
        (
            "A replacement whose filter lacks the shard key goes to the shard of the new document. "
            "An upsert needs the shard key, and so does any other write of one document that could "
            "match on several shards, unless it updates or deletes by `_id`."
        ),
    )
    UNSORTED_UPDATE = V8_3, "An `updateOne` that could match on several shards ignores its `sort`."
    LOST_SECOND = V8_3, "Adding to a date before 1970 that has milliseconds loses a second."
    NO_SUBNORMAL_TEXT = V8_3, "`$toDouble` rejects a subnormal number in a string, such as 1e-310."
    MERGE_SORTS_FIELDS = V8_3, "`$merge` inserts fields in the order of their names."
    MERGE_NEEDS_KEY = V8_3, "`$merge` fails if an `on` field is missing."
    EARLY_FULL_DOCUMENT = V8_3, "An update event has `fullDocument` before `ns`."
    HIDDEN_GEO_INDEXES = V8_3, "`$geoNear` without `key` also considers hidden indexes."
    NESTED_DENSIFY_FIELDS = V8_3, "`$densify` accepts a partition field above or below `field`."
    SPHERE_INDEX_3 = V8_3, "`2dsphereIndexVersion` is 3."
    NO_CONNECTION_UUID = V8_3, "`connectionStatus` has no `uuid`."
    INT32_SIZE_LIMIT = V8_3, "`maxBsonObjectSize` in `buildInfo` is a 32-bit integer."


class Restriction(_Row):
    """Rejections that depend on the collection, and so cannot be seen in a command's text."""

    CAPPED_SNAPSHOT = V8_0, "A snapshot read of a capped collection"
    CAPPED_TTL = V8_0, "A TTL index on a capped collection"
    SHARDED_JOIN = V8_0, "A join with a sharded collection in a transaction"
    DOCUMENTS_ON_SHARD = (
        V8_0,
        "On a router, `$documents` before a write, a union or an unsharded join",
    )
    RESHARDED_TIME_SERIES = V8_0, "Resharding a time series"
    UNNAMED_KEY_CHANGE = V8_0, "Changing a shard key that the filter does not specify"

    def error(self, code: int, version: Version) -> MongoError:
        return unavailable(code, self.description, self.changed_in, version)
