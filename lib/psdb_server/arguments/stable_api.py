"""Enforcement of `apiStrict`: fields of Stable API commands that are outside the Stable API."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

_FIND: Final = (
    "awaitData",
    "encryptionInformation",
    "max",
    "min",
    "mirrored",
    "noCursorTimeout",
    "oplogReplay",
    "returnKey",
    "showRecordId",
    "tailable",
    "term",
)
_UNSTABLE: Final[dict[str, frozenset[str]]] = {
    "aggregate": frozenset(
        {"encryptionInformation", "explain", "fromMongos", "isMapReduceCommand"}
    ),
    "collMod": frozenset({"changeStreamPreAndPostImages", "dryRun"}),
    "create": frozenset(
        {
            "autoIndexId",
            "changeStreamPreAndPostImages",
            "flags",
            "indexOptionDefaults",
            "max",
            "recordIdsReplicated",
            "size",
            "storageEngine",
        }
    ),
    "createIndexes": frozenset({"ignoreUnknownIndexOptions"}),
    "delete": frozenset({"encryptionInformation"}),
    "find": frozenset(_FIND),
    "findAndModify": frozenset({"bypassEmptyTsReplacement", "encryptionInformation"}),
    "insert": frozenset({"bypassEmptyTsReplacement", "encryptionInformation"}),
    "listCollections": frozenset({"includePendingDrops"}),
    "listIndexes": frozenset({"includeBuildUUIDs", "includeIndexBuildInfo"}),
    "update": frozenset({"bypassEmptyTsReplacement", "encryptionInformation"}),
}
"""The excluded fields of each command, as observed on MongoDB 8.0."""
_UNSTABLE_NESTED: Final = {
    "bulkWrite": ("ops", frozenset({"sort"})),
    "collMod": ("index", frozenset({"unique"})),
    "update": ("updates", frozenset({"sort"})),
}
"""Excluded fields of nested documents: command name to (enclosing field, excluded fields)."""
_OWNERS: Final = {"find": "FindCommandRequest"}


def check_fields(name: str, body: Document) -> None:
    """Raise APIStrictError (323) for a field that `apiStrict` does not allow."""
    unstable = _UNSTABLE.get(name)
    if unstable is not None and not unstable.isdisjoint(body):
        found = next(field for field in body if field in unstable)
        raise _strict_error(f"{_OWNERS.get(name, name)}.{found}")
    if name in _UNSTABLE_NESTED:
        field, unstable = _UNSTABLE_NESTED[name]
        value: Any = body.get(field)
        for row in value if type(value) is list else [value]:
            for part in row if type(row) is dict else ():
                if part in unstable:
                    raise _strict_error(f"{name}.{field}.{part}")


def _strict_error(path: str) -> MongoError:
    return MongoError(
        Code.API_STRICT_ERROR, f"BSON field '{path}' is not allowed with apiStrict:true."
    )
