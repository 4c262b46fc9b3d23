"""Declarations of the commands that define collections, views and indexes."""

from __future__ import annotations

from typing import Any, Final

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_server.arguments.collection_options import COLL_MOD, CREATE
from psdb_server.arguments.fields import CHECKS, Field, FieldSet, type_name
from psdb_server.auth.rules import derived, on_cluster, on_collection, on_database
from psdb_server.declarations.model import Direct, InTransaction, Role, ddl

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


COMMANDS: Final = (
    ddl(
        "applyOps",
        "Apply oplog entries.",
        (
            Field("allowAtomic", "bool"),
            Field("alwaysUpsert", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("oplogApplicationMode", "string"),
            Field("preCondition", "array"),
        ),
        rule=on_cluster("applyOps"),
        checks_write_block=True,
        direct=Direct.REFUSED,
        strict=False,
        passes_lock=True,
    ),
    ddl(
        "cloneCollectionAsCapped",
        "Copy a collection into a new capped one.",
        (Field("toCollection"), Field("size")),
        rule=derived("data_rules", "require_clone_as_capped"),
        roles=Role.MEMBER,
        strict=False,
    ),
    ddl(
        "collMod",
        "Change the options of a collection.",
        COLL_MOD,
        rule=derived("data_rules", "require_coll_mod"),
        names_collection=True,
        api_v1=True,
        unstable=("changeStreamPreAndPostImages", "dryRun", "index.unique"),
        has_expressions=True,
        commits_itself=True,
        empty_reply={},
        delays_migration=True,
    ),
    ddl(
        "convertToCapped",
        "Convert a collection to a capped collection.",
        (Field("size"),),
        rule=on_collection("convertToCapped"),
        names_collection=True,
        target="collection",
        strict=False,
    ),
    ddl(
        "create",
        "Create a collection or a view.",
        CREATE,
        rule=derived("data_rules", "require_create"),
        checks_write_block=True,
        names_collection=True,
        api_v1=True,
        unstable=(
            "autoIndexId",
            "changeStreamPreAndPostImages",
            "flags",
            "indexOptionDefaults",
            "max",
            "recordIdsReplicated",
            "size",
            "storageEngine",
        ),
        has_expressions=True,
        commits_itself=True,
        empty_reply={},
        in_transaction=InTransaction.STATEMENT,
    ),
    ddl(
        "createIndexes",
        "Create indexes.",
        (
            Field("indexes", "objects", required=True),
            Field("commitQuorum"),
            Field("ignoreUnknownIndexOptions", "safe bool"),
            Field("collectionUUID", "uuid"),
        ),
        rule=on_collection("createIndex"),
        names_collection=True,
        api_v1=True,
        unstable=("ignoreUnknownIndexOptions",),
        raw_data=True,
        commits_itself=True,
        empty_reply={},
        in_transaction=InTransaction.STATEMENT,
        delays_migration=True,
    ),
    ddl(
        "createSearchIndexes",
        "Create search indexes.",
        (Field("indexes", _search_indexes, required=True),),
        rule=on_collection("createSearchIndexes"),
        names_collection=True,
        direct=Direct.ALLOWED,
        target="string",
        write_concern=False,
        changes_setting=True,
    ),
    ddl(
        "deleteIndexes",
        "Drop indexes (alias of dropIndexes).",
        (Field("index", required=True),),
        alias_of="dropIndexes",
        rule=on_collection("dropIndex"),
        names_collection=True,
        delays_migration=True,
    ),
    ddl(
        "drop",
        "Drop a collection.",
        (Field("collectionUUID", "uuid"),),
        rule=on_collection("dropCollection"),
        checks_write_block=True,
        on_series=True,
        names_collection=True,
        api_v1=True,
        commits_itself=True,
        empty_reply={},
    ),
    ddl(
        "dropDatabase",
        "Drop a database.",
        rule=on_database("dropDatabase"),
        api_v1=True,
        target="int",
        commits_itself=True,
    ),
    ddl(
        "dropIndexes",
        "Drop indexes.",
        (Field("index", required=True), Field("collectionUUID", "uuid")),
        rule=on_collection("dropIndex"),
        on_series=True,
        names_collection=True,
        api_v1=True,
        raw_data=True,
        commits_itself=True,
        empty_reply={},
        delays_migration=True,
    ),
    ddl(
        "dropSearchIndex",
        "Drop a search index.",
        (Field("id", "string"), Field("name", "string")),
        rule=on_collection("dropSearchIndex"),
        names_collection=True,
        direct=Direct.ALLOWED,
        target="string",
        write_concern=False,
        changes_setting=True,
    ),
    ddl(
        "reIndex",
        "Rebuild a collection's indexes.",
        rule=on_collection("reIndex"),
        names_collection=True,
        roles=Role.MEMBER,
        target="collection",
        write_concern=False,
    ),
    ddl(
        "renameCollection",
        "Rename a collection.",
        (
            Field("to", "string", required=True),
            Field("dropTarget", _flag_or_uuid, takes_null=True),
            Field("stayTemp", "bool"),
            Field("collectionUUID", "uuid"),
        ),
        rule=derived("data_rules", "require_rename"),
        admin_only=True,
        target="string",
        commits_itself=True,
    ),
    ddl(
        "updateSearchIndex",
        "Replace the definition of a search index.",
        (
            Field("id", "string"),
            Field("name", "string"),
            Field("definition", "object", required=True),
        ),
        rule=on_collection("updateSearchIndex"),
        names_collection=True,
        direct=Direct.ALLOWED,
        target="string",
        write_concern=False,
        changes_setting=True,
    ),
)
