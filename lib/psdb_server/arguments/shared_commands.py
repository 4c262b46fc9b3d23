"""The descriptions and arguments of the commands that both a router and a member receive.

A router that authorizes such a command validates it with the same definition as the member that
executes it. An argument that the router's check has not seen therefore cannot reach a shard.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_server.arguments.collection_options import COLL_MOD, CREATE
from psdb_server.arguments.fields import CHECKS, Field, FieldSet, type_name


class SharedCommand(NamedTuple):
    """The properties that every `Command` of this name has, on a router and on a member."""

    help: str
    fields: tuple[Field, ...]
    target: str = "any"
    strict: bool = True
    ends_on_disconnect: bool = False


_SEARCH_INDEX: Final = (Field("id", "string"), Field("name", "string"))
_NEW_SEARCH_INDEX: Final = FieldSet(
    "createSearchIndexes.indexes",
    (
        Field("name", "string"),
        Field("type", "string"),
        Field("definition", "object", required=True),
    ),
)


def _search_indexes(value: Any, path: str) -> Any:
    return [_NEW_SEARCH_INDEX.parse(index) for index in CHECKS["objects"](value, path)]


def _flag_or_uuid(value: Any, path: str) -> Any:
    """Accept a boolean, or the UUID of the collection that may be dropped."""
    if type(value) is bool:
        return value
    if type(value) is Binary:
        if value.subtype != 4:
            raise MongoError(
                Code.INVALID_UUID, "uuid must be a 16-byte binary field with UUID (4) subtype"
            )
        return CHECKS["uuid"](value, path)
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', expected types '[bool, "
        "binData]'",
    )


SHARED_COMMANDS: Final[dict[str, SharedCommand]] = {
    "_mergeAuthzCollections": SharedCommand(
        "Restore users and roles.",
        (
            Field("tempUsersCollection", "string"),
            Field("tempRolesCollection", "string"),
            Field("db", "string", required=True),
            Field("drop", "safe bool"),
        ),
    ),
    "aggregate": SharedCommand(
        "Run an aggregation pipeline.",
        (
            Field("pipeline", "pipeline", required=True),
            Field("explain", "explain"),
            Field("allowDiskUse", "bool, not null"),
            Field("cursor", "object, not null"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collation", "object"),
            Field("hint", "hint"),
            Field("let", "object"),
            Field("collectionUUID", "uuid"),
            Field("fromRouter", "bool"),
            Field("routerStages", "objects"),
            Field(ORIGINAL_SHAPE_HASH, "string"),
        ),
        ends_on_disconnect=True,
    ),
    "bulkWrite": SharedCommand(
        "Insert, update and delete in several collections.",
        (
            Field("ops", "objects", required=True),
            Field("nsInfo", "objects", required=True),
            Field("ordered", "bool"),
            Field("errorsOnly", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
            Field("cursor", "object"),
            Field("let", "object"),
        ),
    ),
    "collMod": SharedCommand("Change the options of a collection.", COLL_MOD),
    "collStats": SharedCommand(
        "Report storage statistics for a collection.", (Field("scale", "int"),)
    ),
    "convertToCapped": SharedCommand(
        "Convert a collection to a capped collection.",
        (Field("size"),),
        target="collection",
        strict=False,
    ),
    "count": SharedCommand(
        "Count documents.",
        (
            Field("query", "object"),
            Field("hint", "hint"),
            Field("collation", "object"),
            Field("limit", "any"),
            Field("skip", "count"),
            Field("fields", "any"),
        ),
        target="collection",
        ends_on_disconnect=True,
    ),
    "create": SharedCommand("Create a collection or a view.", CREATE),
    "createIndexes": SharedCommand(
        "Create indexes.",
        (
            Field("indexes", "objects", required=True),
            Field("commitQuorum", "any"),
            Field("ignoreUnknownIndexOptions", "safe bool"),
            Field("collectionUUID", "uuid"),
        ),
    ),
    "createRole": SharedCommand(
        "Create a role.",
        (
            Field("privileges", "objects", required=True),
            Field("roles", "array", required=True),
            Field("authenticationRestrictions", "array"),
        ),
        target="text",
    ),
    "createSearchIndexes": SharedCommand(
        "Create search indexes.",
        (Field("indexes", _search_indexes, required=True),),
        target="string",
    ),
    "createUser": SharedCommand(
        "Create a user.",
        (
            Field("pwd", "string"),
            Field("customData", "object"),
            Field("digestPassword", "safe bool"),
            Field("authenticationRestrictions", "array"),
            Field("mechanisms", "array"),
            Field("roles", "array", required=True),
        ),
        target="text",
    ),
    "currentOp": SharedCommand("List running operations.", (Field("$ownOps"),), strict=False),
    "dataSize": SharedCommand(
        "Report the size of a collection's documents.",
        (
            Field("keyPattern", "object"),
            Field("min", "object"),
            Field("max", "object"),
            Field("maxSize", "int"),
            Field("maxObjects", "int"),
            Field("estimate", "safe bool"),
        ),
        target="text",
    ),
    "dbStats": SharedCommand(
        "Report storage statistics for a database.",
        (Field("scale", "int"), Field("freeStorage", "safe bool")),
    ),
    "delete": SharedCommand(
        "Delete documents.",
        (
            Field("deletes", "objects", required=True),
            Field("ordered", "bool"),
            Field("let", "object"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
        ),
    ),
    "deleteIndexes": SharedCommand(
        "Drop indexes (alias of dropIndexes).", (Field("index", "any", required=True),)
    ),
    "distinct": SharedCommand(
        "Return the distinct values of a field.",
        (
            Field("query", "object"),
            Field("hint", "hint"),
            Field("collation", "object"),
            Field("key", "string", required=True),
        ),
        target="collection",
        ends_on_disconnect=True,
    ),
    "drop": SharedCommand("Drop a collection.", (Field("collectionUUID", "uuid"),)),
    "dropAllRolesFromDatabase": SharedCommand("Drop all roles of a database.", ()),
    "dropAllUsersFromDatabase": SharedCommand("Drop all users of a database.", ()),
    "dropDatabase": SharedCommand("Drop a database.", (), target="int"),
    "dropIndexes": SharedCommand(
        "Drop indexes.", (Field("index", required=True), Field("collectionUUID", "uuid"))
    ),
    "dropRole": SharedCommand("Drop a role.", (), target="text"),
    "dropSearchIndex": SharedCommand("Drop a search index.", _SEARCH_INDEX, target="string"),
    "dropUser": SharedCommand("Drop a user.", (), target="text"),
    "explain": SharedCommand(
        "Return the query plan of a command.", (Field("verbosity", "string"),), target="object"
    ),
    "filemd5": SharedCommand(
        "Return the MD5 hash of a GridFS file.",
        (Field("root"), Field("partialOk", "truth"), Field("md5state")),
        strict=False,
    ),
    "find": SharedCommand(
        "Find documents.",
        (
            Field("filter", "object, not null"),
            Field("projection", "object, not null"),
            Field("sort", "object, not null"),
            Field("hint", "hint"),
            Field("skip", "count"),
            Field("limit", "count"),
            Field("batchSize", "count"),
            Field("singleBatch", "bool, not null"),
            Field("max", "object, not null"),
            Field("min", "object, not null"),
            Field("returnKey", "bool, not null"),
            Field("showRecordId", "bool, not null"),
            Field("tailable", "bool, not null"),
            Field("oplogReplay", "bool, not null"),
            Field("noCursorTimeout", "bool, not null"),
            Field("awaitData", "bool, not null"),
            Field("allowPartialResults", "bool, not null"),
            Field("collation", "object, not null"),
            Field("allowDiskUse", "bool, not null"),
            Field("let", "object"),
            Field("collectionUUID", "uuid"),
            Field(ORIGINAL_SHAPE_HASH, "string"),
        ),
        ends_on_disconnect=True,
    ),
    "findAndModify": SharedCommand(
        "Update or remove one document and return it.",
        (
            Field("query", "object"),
            Field("fields", "object"),
            Field("sort", "object"),
            Field("hint", "hint"),
            Field("collation", "object"),
            Field("arrayFilters", "objects"),
            Field("remove", "safe bool"),
            Field("update", "update"),
            Field("upsert", "safe bool"),
            Field("new", "safe bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
            Field("let", "object"),
        ),
    ),
    "getMore": SharedCommand(
        "Return the next batch of a cursor.",
        (
            Field("collection", "string", required=True),
            Field("batchSize", "count"),
            Field("term", "long"),
        ),
        target="long",
    ),
    "grantPrivilegesToRole": SharedCommand(
        "Grant privileges to a role.",
        (Field("privileges", "objects", required=True),),
        target="text",
    ),
    "grantRolesToRole": SharedCommand(
        "Grant roles to a role.", (Field("roles", "array", required=True),), target="text"
    ),
    "grantRolesToUser": SharedCommand(
        "Grant roles to a user.", (Field("roles", "array", required=True),), target="text"
    ),
    "insert": SharedCommand(
        "Insert documents.",
        (
            Field("documents", "objects", required=True),
            Field("ordered", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
        ),
    ),
    "killCursors": SharedCommand("Close cursors.", (Field("cursors", "longs", required=True),)),
    "killOp": SharedCommand("Interrupt an operation.", (Field("op"),), strict=False),
    "listCollections": SharedCommand(
        "List a database's collections.",
        (
            Field("filter", "object"),
            Field("cursor", "object"),
            Field("nameOnly", "bool"),
            Field("authorizedCollections", "bool"),
            Field("includePendingDrops", "safe bool"),
        ),
        ends_on_disconnect=True,
    ),
    "listIndexes": SharedCommand(
        "List a collection's indexes.",
        (
            Field("cursor", "object"),
            Field("includeIndexBuildInfo", "safe bool"),
            Field("includeBuildUUIDs", "safe bool"),
            Field("isTimeseriesNamespace", "bool"),
        ),
        ends_on_disconnect=True,
    ),
    "listSearchIndexes": SharedCommand("List search indexes.", _SEARCH_INDEX, target="string"),
    "mapReduce": SharedCommand(
        "Run map and reduce functions in JavaScript.",
        (
            Field("map", "any", required=True),
            Field("reduce", "any", required=True),
            Field("out", "any", required=True),
            Field("query", "object"),
            Field("sort", "object"),
            Field("limit", "count"),
            Field("finalize", "any"),
            Field("scope", "object"),
            Field("jsMode", "safe bool"),
            Field("verbose", "safe bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collation", "object"),
        ),
    ),
    "planCacheClear": SharedCommand(
        "Clear cached query plans.", (), target="collection", strict=False
    ),
    "planCacheClearFilters": SharedCommand(
        "Remove index filters.", (), target="collection", strict=False
    ),
    "planCacheListFilters": SharedCommand(
        "List index filters.", (), target="collection", strict=False
    ),
    "planCacheSetFilter": SharedCommand(
        "Set the indexes that queries of a shape may use.", (), target="collection", strict=False
    ),
    "renameCollection": SharedCommand(
        "Rename a collection.",
        (
            Field("to", "string", required=True),
            Field("dropTarget", _flag_or_uuid, takes_null=True),
            Field("stayTemp", "bool"),
            Field("collectionUUID", "uuid"),
        ),
        target="string",
    ),
    "revokePrivilegesFromRole": SharedCommand(
        "Revoke privileges from a role.",
        (Field("privileges", "objects", required=True),),
        target="text",
    ),
    "revokeRolesFromRole": SharedCommand(
        "Revoke roles from a role.", (Field("roles", "array", required=True),), target="text"
    ),
    "revokeRolesFromUser": SharedCommand(
        "Revoke roles from a user.", (Field("roles", "array", required=True),), target="text"
    ),
    "rolesInfo": SharedCommand(
        "Describe roles.",
        (
            Field("showAuthenticationRestrictions", "safe bool"),
            Field("showBuiltinRoles", "safe bool"),
            Field("showPrivileges"),
        ),
    ),
    "setIndexCommitQuorum": SharedCommand(
        "Change the quorum of an index build.",
        (Field("indexNames", "array", required=True), Field("commitQuorum", "any", required=True)),
        target="string",
    ),
    "splitVector": SharedCommand(
        "Propose split points for a collection.",
        (
            Field("keyPattern", "object", required=True),
            Field("min", "object"),
            Field("max", "object"),
            Field("maxChunkSize", "number"),
            Field("maxChunkSizeBytes", "int"),
            Field("maxSplitPoints", "int"),
            Field("maxChunkObjects", "int"),
            Field("force", "bool"),
        ),
        target="string",
    ),
    "update": SharedCommand(
        "Update documents.",
        (
            Field("updates", "objects", required=True),
            Field("ordered", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
            Field("let", "object"),
        ),
    ),
    "updateRole": SharedCommand(
        "Update a role.",
        (
            Field("privileges", "objects"),
            Field("roles", "array"),
            Field("authenticationRestrictions", "array"),
        ),
        target="text",
    ),
    "updateSearchIndex": SharedCommand(
        "Replace the definition of a search index.",
        (*_SEARCH_INDEX, Field("definition", "object", required=True)),
        target="string",
    ),
    "updateUser": SharedCommand(
        "Update a user.",
        (
            Field("pwd", "string"),
            Field("customData", "object"),
            Field("digestPassword", "safe bool"),
            Field("authenticationRestrictions", "array"),
            Field("mechanisms", "array"),
            Field("roles", "array"),
        ),
        target="text",
    ),
    "usersInfo": SharedCommand(
        "Describe users.",
        (
            Field("showAuthenticationRestrictions", "safe bool"),
            Field("showCredentials", "safe bool"),
            Field("showCustomData", "safe bool"),
            Field("showPrivileges", "safe bool"),
            Field("filter", "object"),
        ),
    ),
    "validate": SharedCommand(
        "Check that a collection's records and indexes agree.",
        tuple(
            Field(name, "truth")
            for name in (
                "background",
                "checkBSONConformance",
                "enforceFastCount",
                "fixMultikey",
                "full",
                "metadata",
                "repair",
            )
        ),
        target="collection",
        strict=False,
    ),
}
