"""The arguments of the commands that both a router and a member receive.

A router that authorizes such a command validates it with the same definition as the member that
executes it. An argument that the router's check has not seen therefore cannot reach a shard.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_server.arguments.collection_options import COLL_MOD, CREATE
from psdb_server.arguments.fields import CHECKS, Field, type_name


class Arguments(NamedTuple):
    """The `fields`, `target` and `strict` properties of a `Command`."""

    fields: tuple[Field, ...]
    target: str = "any"
    strict: bool = True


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


ARGUMENTS: Final[dict[str, Arguments]] = {
    "_mergeAuthzCollections": Arguments(
        (
            Field("tempUsersCollection", "string"),
            Field("tempRolesCollection", "string"),
            Field("db", "string", required=True),
            Field("drop", "safe bool"),
        )
    ),
    "aggregate": Arguments(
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
            Field(ORIGINAL_SHAPE_HASH, "string"),
        )
    ),
    "bulkWrite": Arguments(
        (
            Field("ops", "objects", required=True),
            Field("nsInfo", "objects", required=True),
            Field("ordered", "bool"),
            Field("errorsOnly", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
            Field("cursor", "object"),
            Field("let", "object"),
        )
    ),
    "collMod": Arguments(COLL_MOD),
    "collStats": Arguments((Field("scale", "int"),)),
    "convertToCapped": Arguments((Field("size"),), target="collection", strict=False),
    "count": Arguments(
        (
            Field("query", "object"),
            Field("hint", "hint"),
            Field("collation", "object"),
            Field("limit", "any"),
            Field("skip", "count"),
            Field("fields", "any"),
        ),
        target="collection",
    ),
    "create": Arguments(CREATE),
    "createIndexes": Arguments(
        (
            Field("indexes", "objects", required=True),
            Field("commitQuorum", "any"),
            Field("ignoreUnknownIndexOptions", "safe bool"),
            Field("collectionUUID", "uuid"),
        )
    ),
    "createRole": Arguments(
        (
            Field("privileges", "objects", required=True),
            Field("roles", "array", required=True),
            Field("authenticationRestrictions", "array"),
        ),
        target="text",
    ),
    "createUser": Arguments(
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
    "currentOp": Arguments((Field("$ownOps"),), strict=False),
    "dataSize": Arguments(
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
    "dbStats": Arguments((Field("scale", "int"), Field("freeStorage", "safe bool"))),
    "delete": Arguments(
        (
            Field("deletes", "objects", required=True),
            Field("ordered", "bool"),
            Field("let", "object"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
        )
    ),
    "deleteIndexes": Arguments((Field("index", "any", required=True),)),
    "distinct": Arguments(
        (
            Field("query", "object"),
            Field("hint", "hint"),
            Field("collation", "object"),
            Field("key", "string", required=True),
        ),
        target="collection",
    ),
    "drop": Arguments((Field("collectionUUID", "uuid"),)),
    "dropAllRolesFromDatabase": Arguments(()),
    "dropAllUsersFromDatabase": Arguments(()),
    "dropDatabase": Arguments((), target="int"),
    "dropIndexes": Arguments((Field("index", required=True), Field("collectionUUID", "uuid"))),
    "dropRole": Arguments((), target="text"),
    "dropUser": Arguments((), target="text"),
    "explain": Arguments((Field("verbosity", "string"),), target="object"),
    "filemd5": Arguments(
        (Field("root"), Field("partialOk", "truth"), Field("md5state")), strict=False
    ),
    "find": Arguments(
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
        )
    ),
    "findAndModify": Arguments(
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
        )
    ),
    "getMore": Arguments(
        (
            Field("collection", "string", required=True),
            Field("batchSize", "count"),
            Field("term", "long"),
        ),
        target="long",
    ),
    "grantPrivilegesToRole": Arguments(
        (Field("privileges", "objects", required=True),), target="text"
    ),
    "grantRolesToRole": Arguments((Field("roles", "array", required=True),), target="text"),
    "grantRolesToUser": Arguments((Field("roles", "array", required=True),), target="text"),
    "insert": Arguments(
        (
            Field("documents", "objects", required=True),
            Field("ordered", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
        )
    ),
    "killCursors": Arguments((Field("cursors", "longs", required=True),)),
    "killOp": Arguments((Field("op"),), strict=False),
    "listCollections": Arguments(
        (
            Field("filter", "object"),
            Field("cursor", "object"),
            Field("nameOnly", "bool"),
            Field("authorizedCollections", "bool"),
            Field("includePendingDrops", "safe bool"),
        )
    ),
    "listIndexes": Arguments(
        (
            Field("cursor", "object"),
            Field("includeIndexBuildInfo", "safe bool"),
            Field("includeBuildUUIDs", "safe bool"),
            Field("isTimeseriesNamespace", "bool"),
        )
    ),
    "mapReduce": Arguments(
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
        )
    ),
    "planCacheClear": Arguments((), target="collection", strict=False),
    "planCacheClearFilters": Arguments((), target="collection", strict=False),
    "planCacheListFilters": Arguments((), target="collection", strict=False),
    "planCacheSetFilter": Arguments((), target="collection", strict=False),
    "renameCollection": Arguments(
        (
            Field("to", "string", required=True),
            Field("dropTarget", _flag_or_uuid, takes_null=True),
            Field("stayTemp", "bool"),
            Field("collectionUUID", "uuid"),
        ),
        target="string",
    ),
    "revokePrivilegesFromRole": Arguments(
        (Field("privileges", "objects", required=True),), target="text"
    ),
    "revokeRolesFromRole": Arguments((Field("roles", "array", required=True),), target="text"),
    "revokeRolesFromUser": Arguments((Field("roles", "array", required=True),), target="text"),
    "rolesInfo": Arguments(
        (
            Field("showAuthenticationRestrictions", "safe bool"),
            Field("showBuiltinRoles", "safe bool"),
            Field("showPrivileges"),
        )
    ),
    "setIndexCommitQuorum": Arguments(
        (Field("indexNames", "array", required=True), Field("commitQuorum", "any", required=True)),
        target="string",
    ),
    "update": Arguments(
        (
            Field("updates", "objects", required=True),
            Field("ordered", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
            Field("let", "object"),
        )
    ),
    "updateRole": Arguments(
        (
            Field("privileges", "objects"),
            Field("roles", "array"),
            Field("authenticationRestrictions", "array"),
        ),
        target="text",
    ),
    "updateUser": Arguments(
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
    "usersInfo": Arguments(
        (
            Field("showAuthenticationRestrictions", "safe bool"),
            Field("showCredentials", "safe bool"),
            Field("showCustomData", "safe bool"),
            Field("showPrivileges", "safe bool"),
            Field("filter", "object"),
        )
    ),
    "validate": Arguments(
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
