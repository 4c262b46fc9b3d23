"""Names of databases and collections: what is legal ("MongoDB Limits and Thresholds")."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.limits import DATABASE_NAME_BYTES_MAX, NAMESPACE_BYTES_MAX

_KNOWN_GOOD: Final[dict[str, None]] = {}
"""Database names that were found legal; every command names one."""
_KNOWN_GOOD_MAX: Final = 1024
_BAD_IN_DATABASE: Final = frozenset('/\\. "$\x00')


def check_database_name(name: str) -> None:
    """Raise 73 InvalidNamespace for a name that no database may have."""
    if name in _KNOWN_GOOD:
        return
    if not is_database_name(name):
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid database name: '{name[:100]}'")
    if len(_KNOWN_GOOD) < _KNOWN_GOOD_MAX:
        _KNOWN_GOOD[name] = None


def is_database_name(name: str) -> bool:
    """Tell whether a database may have a name."""
    if name == "$external":
        return True
    size = len(name.encode("utf-8", "surrogatepass"))
    return 0 < size <= DATABASE_NAME_BYTES_MAX and not _BAD_IN_DATABASE & set(name)


def check_new_namespace(db: str, name: str) -> None:
    """Raise 73 for names that no new collection and its database may have.

    Whatever enters a name into the catalog asks this; which of the `system.` collections a
    client may create is a question of its own.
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
