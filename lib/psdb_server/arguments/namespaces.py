"""Validation of collection names and namespaces in commands."""

from __future__ import annotations

import re
from typing import Any, Final
from uuid import UUID

from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name, check_new_namespace
from psdb_server.arguments.fields import CHECKS

OUT_PREFIX: Final = "tmp.agg_out."
"""The prefix of the temporary collection that `$out` fills and then renames to its target."""
_OUT_NAME: Final = re.compile(re.escape(OUT_PREFIX) + r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
RENAME_SUFFIX: Final = ".renameCollection"
"""Ends the name of the temporary copy that a rename to another database fills."""
BUCKETS: Final = "system.buckets."
"""The prefix of the bucket collection behind a time-series collection in MongoDB."""
_SYSTEM_CREATABLE: Final = ("system.js", "system.profile", "system.users")


def check_collection_name(db: str, name: Any) -> str:
    """Return the collection name in a command's first field, or raise InvalidNamespace (73)."""
    text: str = CHECKS["collection"](name, "")
    if not text:
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid namespace specified: {db}")
    if "\x00" in text:
        raise MongoError(Code.INVALID_NAMESPACE, "namespaces cannot have embedded null characters")
    if text.startswith("."):
        raise MongoError(Code.INVALID_NAMESPACE, f"Collection names cannot start with '.': {text}")
    return text


def check_new_collection_name(db: str, name: str) -> None:
    """Check that a client may create a collection with this name.

    Raises InvalidNamespace (73), or BadValue (2) or IllegalOperation (20) for some reserved names.
    """
    check_new_namespace(db, name)
    if ".system." in name:
        raise MongoError(Code.BAD_VALUE, f"Invalid namespace: {db}.{name}")
    if name.startswith(BUCKETS):
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Creation of a timeseries bucket collection without timeseries options is not allowed",
        )
    if name.startswith("system.") and name not in _SYSTEM_CREATABLE:
        raise MongoError(Code.INVALID_NAMESPACE, f"cannot write to '{db}.{name}'")


def series_name(name: str) -> str:
    """Return the name of the time series for that of its buckets, and any other unchanged."""
    return name.removeprefix(BUCKETS)


def without_buckets(ns: str) -> str:
    """Return the namespace of the time series for that of its buckets, and any other unchanged."""
    return ns.replace(f".{BUCKETS}", ".", 1)


def split_namespace(ns: str) -> tuple[str, str]:
    """Split `db.collection` at the first dot. Raises InvalidNamespace (73) if it is malformed."""
    db, dot, name = ns.partition(".")
    if not dot or not db or not name:
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid namespace specified '{ns}'")
    check_database_name(db)
    return db, name


def out_name(uuid: bytes) -> str:
    """Return a name for the temporary collection of a `$out`, in MongoDB's form."""
    return f"{OUT_PREFIX}{UUID(bytes=uuid)}"


def is_out_name(name: str) -> bool:
    """Return whether `out_name` gave a name. Others with its prefix must survive a restart."""
    return _OUT_NAME.fullmatch(name) is not None
