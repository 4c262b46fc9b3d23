"""Validation of database and collection names, as in "MongoDB Limits and Thresholds"."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.limits import DATABASE_NAME_BYTES_MAX, NAMESPACE_BYTES_MAX

LOCAL: Final = "local"
"""The database that belongs to one member, and the name of its directory."""
_VALID_NAMES: Final[dict[str, None]] = {}
"""A cache of valid database names, because every command needs one checked."""
_VALID_NAMES_MAX: Final = 1024
_FORBIDDEN_IN_DATABASE_NAME: Final = frozenset('/\\. "$\x00')


def check_database_name(name: str) -> None:
    """Raise InvalidNamespace (73) if the database name is invalid."""
    if name in _VALID_NAMES:
        return
    if not is_database_name(name):
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid database name: '{name[:100]}'")
    if len(_VALID_NAMES) < _VALID_NAMES_MAX:
        _VALID_NAMES[name] = None


def is_database_name(name: str) -> bool:
    """Return whether a string is a valid database name."""
    if name == "$external":
        return True
    size = len(name.encode("utf-8", "surrogatepass"))
    return 0 < size <= DATABASE_NAME_BYTES_MAX and not _FORBIDDEN_IN_DATABASE_NAME & set(name)


def check_new_namespace(db: str, name: str) -> None:
    """Raise InvalidNamespace (73) if the names are invalid for a new collection.

    Every operation that adds a name to the catalog calls this. Which `system.` collections a client
    may create is checked separately.
    """
    check_database_name(db)
    if not name:
        raise MongoError(Code.INVALID_NAMESPACE, "Invalid collection name: empty")
    if name.startswith("."):
        raise MongoError(Code.INVALID_NAMESPACE, f"Collection names cannot start with '.': {name}")
    if "$" in name or "\x00" in name:
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid collection name: {name}")
    size = len(f"{db}.{name}".encode("utf-8", "surrogatepass"))
    if size > NAMESPACE_BYTES_MAX:
        raise MongoError(
            Code.INVALID_NAMESPACE,
            f"Fully qualified namespace is too long. Namespace: {db}.{name[:200]} "
            f"Max: {NAMESPACE_BYTES_MAX}",
        )
