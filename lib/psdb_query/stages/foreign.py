"""Parsing of foreign collection names: `from` of the lookup stages and `coll` of `$unionWith`."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import MISSING, Document
from psdb_query.describe import type_name
from psdb_query.stages.specs import read_object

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
