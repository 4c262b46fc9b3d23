"""Field definitions for the `create` and `collMod` commands and their nested options."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.index_options import MUTABLE_FLAGS
from psdb_query.describe import type_name
from psdb_server.arguments.fields import CHECKS, Field, is_number
from psdb_server.arguments.kinds import choice, struct, within
from psdb_server.arguments.time_series import TIME_SERIES, TIME_SERIES_CHANGE

CAPPED_BYTES_MAX: Final = 2**50
_INT_MAX: Final = 2**31 - 1

_IMAGES: Final = struct(Field("enabled", "bool", required=True))
_CLUSTERED: Final = struct(
    Field("v", "int"),
    Field("key", "object", required=True),
    Field("name", "string"),
    Field("unique", "safe bool", required=True),
)


def _clustered_index(value: Any, path: str) -> bool | Document:
    """Accept an index specification, or the boolean that MongoDB's internal collections use."""
    if type(value) is dict:
        found: Document = _CLUSTERED(value, path)
        return found
    if type(value) is bool or is_number(value):
        return bool(CHECKS["safe bool"](value, path))
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', expected types '[object, "
        "bool, long, int, decimal, double]'",
    )


def _engines(value: Any, path: str) -> Document:
    """Accept a document that maps each storage engine to a document of its settings."""
    settings: Document = CHECKS["object"](value, path)
    for name, item in settings.items():
        if type(item) is not dict:
            raise MongoError(
                Code.BAD_VALUE, f"'storageEngine.{name}' has to be an embedded document."
            )
    return settings


def _capped_count(value: Any, path: str) -> int:
    count: int = CHECKS["int"](value, path)
    if count > _INT_MAX:
        raise MongoError(
            Code.BAD_VALUE,
            f"BSON field '{path.rpartition('.')[2]}' value must be < {_INT_MAX + 1}, actual value "
            f"'{count}'",
        )
    return count


def _seconds_or_off(value: Any, path: str) -> int | str:
    if type(value) is str:
        return value
    if is_number(value):
        seconds: int = CHECKS["int"](value, path)
        return seconds
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', expected types '[string, "
        "int, decimal, double, long]'",
    )


_VALIDATION: Final = (
    Field("validator", "object"),
    Field("validationLevel", choice("moderate", "off", "strict")),
    Field("validationAction", choice("error", "errorAndLog", "warn")),
)
CREATE: Final = (
    Field("capped", "safe bool"),
    Field("autoIndexId", "safe bool"),
    Field("idIndex", "object"),
    Field("size", within(1, CAPPED_BYTES_MAX)),
    Field("max", _capped_count),
    Field("storageEngine", _engines),
    *_VALIDATION,
    Field("indexOptionDefaults", struct(Field("storageEngine", _engines))),
    Field("viewOn", "string"),
    Field("pipeline", "objects"),
    Field("collation", "object"),
    Field("changeStreamPreAndPostImages", _IMAGES),
    Field("timeseries", TIME_SERIES),
    Field("clusteredIndex", _clustered_index, takes_null=True),
    Field("expireAfterSeconds", "int"),
    Field("encryptedFields", "object"),
    Field("temp", "safe bool"),
    Field("flags", "int"),
)
COLL_MOD: Final = (
    Field(
        "index",
        struct(
            Field("name", "string"),
            Field("keyPattern", "object"),
            Field("expireAfterSeconds", "int"),
            *(Field(name, "safe bool") for name in MUTABLE_FLAGS),
            Field("unique", "safe bool"),
            Field("forceNonUnique", "safe bool"),
        ),
    ),
    Field("dryRun", "safe bool"),
    *_VALIDATION,
    Field("viewOn", "string"),
    Field("pipeline", "objects"),
    Field("cappedSize", within(1, CAPPED_BYTES_MAX)),
    Field("cappedMax", _capped_count),
    Field("changeStreamPreAndPostImages", _IMAGES),
    Field("expireAfterSeconds", _seconds_or_off, takes_null=True),
    Field("timeseries", TIME_SERIES_CHANGE),
    Field("timeseriesBucketsMayHaveMixedSchemaData", "safe bool"),
    Field("collectionUUID", "uuid"),
)
