"""Names of collections in commands: what may be asked for, and what a client may create."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.namespaces import check_database_name, check_new_namespace
from psdb_server.arguments.fields import CHECKS

OUT_PREFIX: Final = "tmp.agg_out."
"""Begins the names of collections that `$out` fills before they take their target's place."""
BUCKETS: Final = "system.buckets."
"""Begins the names that MongoDB gives to what lies behind time-series collections."""
_SYSTEM_CREATABLE: Final = ("system.js", "system.profile", "system.users")


def check_collection_name(db: str, name: Any) -> str:
    """Return a legal collection name of a command's first field, or raise 73 (14 for no text).

    Args:
        db: The database's name, for the message and the length of the namespace.
        name: Value of the first field.

    """
    text: str = CHECKS["collection"](name, "")
    if not text:
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid namespace specified: {db}")
    if "\x00" in text:
        raise MongoError(Code.INVALID_NAMESPACE, "namespaces cannot have embedded null characters")
    if text.startswith("."):
        raise MongoError(Code.INVALID_NAMESPACE, f"Collection names cannot start with '.': {text}")
    return text


def check_new_collection_name(db: str, name: str) -> None:
    """Raise 73 for a name that no client may give to a new collection, 2 and 20 for some."""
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


def split_namespace(ns: str) -> tuple[str, str]:
    """Split `db.collection` at the first dot; 73 when there is none."""
    db, dot, name = ns.partition(".")
    if not dot or not db or not name:
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid namespace specified '{ns}'")
    check_database_name(db)
    return db, name
