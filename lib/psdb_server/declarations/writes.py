"""Declarations of the commands that write documents."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code
from psdb_base.mongodb_versions import Version
from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import derived
from psdb_server.declarations.model import write

COMMANDS: Final = (
    write(
        "bulkWrite",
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
        rule=derived("data_rules", "require_bulk_write", opens_cursor=True),
        since=Version.V8_0,
        code_before=Code.COMMAND_NOT_SUPPORTED,
        admin_only=True,
        api_v1=True,
        unstable=("ops.sort",),
        statements="ops",
        has_expressions=True,
    ),
    write(
        "delete",
        "Delete documents.",
        (
            Field("deletes", "objects", required=True),
            Field("ordered", "bool"),
            Field("let", "object"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
        ),
        rule=derived("data_rules", "require_delete"),
        api_v1=True,
        unstable=("encryptionInformation",),
        rejects_dollar=True,
        statements="deletes",
        has_expressions=True,
        empty_reply={"n": 0},
        op="remove",
        query_fields=("q", "collation"),
    ),
    write(
        "findAndModify",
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
        rule=derived("data_rules", "require_find_and_modify"),
        lowercase=True,
        api_v1=True,
        unstable=("bypassEmptyTsReplacement", "encryptionInformation"),
        rejects_dollar=True,
        has_expressions=True,
        empty_reply={"lastErrorObject": {"n": 0, "updatedExisting": False}, "value": None},
        query_fields=("query", "sort", "collation"),
    ),
    write(
        "insert",
        "Insert documents.",
        (
            Field("documents", "objects", required=True),
            Field("ordered", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
        ),
        rule=derived("data_rules", "require_insert"),
        api_v1=True,
        unstable=("bypassEmptyTsReplacement", "encryptionInformation"),
        statements="documents",
        empty_reply={"n": 0},
        op="insert",
    ),
    write(
        "update",
        "Update documents.",
        (
            Field("updates", "objects", required=True),
            Field("ordered", "bool"),
            Field("bypassDocumentValidation", "safe bool"),
            Field("collectionUUID", "uuid"),
            Field("bypassEmptyTsReplacement", "bool, not null"),
            Field("let", "object"),
        ),
        rule=derived("data_rules", "require_update"),
        api_v1=True,
        unstable=("bypassEmptyTsReplacement", "encryptionInformation", "updates.sort"),
        rejects_dollar=True,
        statements="updates",
        defers_replacements=True,
        has_expressions=True,
        empty_reply={"n": 0, "nModified": 0},
        op="update",
        query_fields=("q", "sort", "collation"),
    ),
)
