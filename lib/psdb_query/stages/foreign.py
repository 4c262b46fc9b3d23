"""Parsing of the other collections that stages name: join sources and output targets."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_new_namespace, is_database_name
from psdb_query.describe import type_name
from psdb_query.stages.specs import check_object, read_object, without_nulls

_FROM: Final = {"coll": ("string",), "db": ("string",)}
_CROSS_DATABASE_SOURCES: Final = (("config", "collections"), ("local", "oplog.rs"))


def parse_error(message: str) -> MongoError:
    """Return a FailedToParse (9) error."""
    return MongoError(Code.FAILED_TO_PARSE, message)


def parse_from(value: Any, database: str, stage: str = "$lookup") -> tuple[str, str]:
    """Return the database and collection named by `from`, which is MISSING if it was omitted."""
    if type(value) is str:
        check_source(database, value, stage)
        return database, value
    if value is MISSING:
        raise parse_error(f"missing 'from' option to {stage} stage specification")
    if type(value) is not dict:
        raise parse_error(f"{stage} 'from' field must be a string, but found {type_name(value)}")
    given = read_object("from", value, _FROM)
    other, collection = given.get("db", ""), given.get("coll", "")
    if stage == "$lookup" and (
        (other, collection) in _CROSS_DATABASE_SOURCES
        or (other == "config" and collection.startswith("cache.chunks."))
    ):
        return other, collection
    raise parse_error(
        f"{stage} with syntax {{from: {{db:<>, coll:<>}},..}} is not supported for db: "
        f"{other} and coll: {collection}"
    )


def check_source(database: str, collection: str, stage: str) -> None:
    """Raise InvalidNamespace (73) for an invalid collection name."""
    message = None
    if not collection:
        message = f"invalid {stage} namespace: {database}"
        if stage == "$unionWith":
            message = f"Namespace {database} is not a valid collection name"
    elif collection.startswith("."):
        message = f"Collection names cannot start with '.': {collection}"
    elif "\0" in collection:
        message = "namespaces cannot have embedded null characters"
    if message is not None:
        raise MongoError(Code.INVALID_NAMESPACE, message)


def check_documents_source(stage: str, spec: Document) -> None:
    """Check that a stage without a collection has a sub-pipeline that starts with `$documents`."""
    pipeline = spec.get("pipeline")
    if pipeline is None:
        raise parse_error("must specify 'pipeline' when 'from' is empty")
    first = pipeline[0] if type(pipeline) is list and pipeline else {}
    if type(first) is not dict or "$documents" not in first:
        raise parse_error(
            f"{stage} stage without explicit collection must have a pipeline with $documents as "
            "first stage"
            if stage == "$unionWith"
            else "$lookup stage without explicit 'from' must have a pipeline with $documents as "
            "first stage"
        )


def lookup_source(spec: Any, database: str) -> tuple[str, str, list[Any]]:
    """Return the database, collection and pipeline of `$lookup`; no collection is ""."""
    if type(spec) is not dict:
        raise parse_error("the $lookup specification must be an Object")
    pipeline = spec.get("pipeline", [])
    if type(pipeline) is not list:
        raise MongoError(Code.TYPE_MISMATCH, "'pipeline' option must be specified as an array")
    if "from" in spec:
        return (*parse_from(spec["from"], database), pipeline)
    check_documents_source("$lookup", spec)
    return database, "", pipeline


def union_source(spec: Any, database: str) -> tuple[str, str, list[Any]]:
    """Return the database, collection and pipeline of `$unionWith`; no collection is ""."""
    if type(spec) is str:
        check_source(database, spec, "$unionWith")
        collection, pipeline = spec, []
    elif type(spec) is dict:
        if spec.get("pipeline", []) in (None, UNDEFINED):
            raise MongoError(Code.TYPE_MISMATCH, "A pipeline must be an array of objects")
        given = read_object("$unionWith", spec, {"coll": ("string",), "pipeline": ("array",)})
        collection, pipeline = given.get("coll", ""), given.get("pipeline", [])
        if "coll" in given:
            check_source(database, collection, "$unionWith")
        else:
            check_documents_source("$unionWith", spec)
    else:
        raise parse_error(
            "the $unionWith stage specification must be an object or string, but found "
            f"{type_name(spec)}"
        )
    return database, collection, pipeline


def output_namespace(stage: str, spec: Any, database: str) -> tuple[str, str]:
    """Return the database and collection that `$out` or `$merge` writes to."""
    if type(spec) is str:
        return _validate_target(database, spec, stage)
    if stage == "$out":
        if type(spec) is not dict:
            raise MongoError(
                16990,
                f"$out only supports a string or object argument, but found {type_name(spec)}",
            )
        check_object(stage, without_nulls(spec, *_OUT), _OUT, ("coll", "db"))
        return _validate_target(spec["db"], spec["coll"], stage)
    if type(spec) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"$merge requires a string or object argument, but found {type_name(spec)}",
        )
    check_object(stage, without_nulls(spec, "let", "whenNotMatched"), _MERGE, ("into",))
    return _into(spec["into"], database)


_OUT: Final = {"db": ("string",), "coll": ("string",), "timeseries": ("object",)}
_MERGE: Final[dict[str, tuple[str, ...]]] = {
    "into": (), "let": ("object",), "on": (), "whenMatched": (), "whenNotMatched": ("string",),
}  # fmt: skip


def _into(value: Any, database: str) -> tuple[str, str]:
    if type(value) is str:
        if not value:
            raise MongoError(5786800, "Invalid $merge target namespace: 'into' must not be empty")
        return _validate_target(database, value, "$merge")
    if type(value) is not dict:
        raise MongoError(
            51178,
            "$merge 'into' field  must be either a string or an object, but found "
            f"{type_name(value)}",
        )
    value = read_object("into", value, {"coll": ("string",), "db": ("string",)})
    if not value.get("coll"):
        raise MongoError(
            5786801,
            "$merge 'into' field must specify a 'coll' that is not empty, null or undefined",
        )
    return _validate_target(value.get("db") or database, value["coll"], "$merge")


def _validate_target(database: str, collection: str, stage: str) -> tuple[str, str]:
    """Validate and return the target's database and collection names."""
    if (
        not is_database_name(database)
        or not collection
        or "\0" in collection
        or collection.startswith(".")
    ):
        raise MongoError(
            Code.INVALID_NAMESPACE,
            f"Invalid {stage} target namespace: '{database[:100]}.{collection[:200]}'",
        )
    special, internal = _FORBIDDEN_TARGET_CODES[stage]
    if database in ("admin", "config", "local"):
        raise MongoError(internal, f"Cannot {stage} to internal database: {database}")
    if collection.startswith("system."):
        raise MongoError(special, f"Cannot {stage} to special collection: {collection}")
    if stage == "$out":
        try:
            check_new_namespace(database, collection)
        except MongoError as error:
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"error with target namespace: {error.message}"
            ) from error
    return database, collection


_FORBIDDEN_TARGET_CODES: Final = {"$merge": (31319, 31320), "$out": (17385, 31321)}
"""The error codes for a system collection and for an internal database as the target."""
