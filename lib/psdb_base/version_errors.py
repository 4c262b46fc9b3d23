"""The error for a feature that the chosen version of MongoDB lacks."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import Version

_MARK: Final = ", and this server behaves as MongoDB "


def unavailable(code: int, feature: str, since: Version, version: Version) -> MongoError:
    """Return the error, with the code that the older version gives."""
    return MongoError(code, f"{feature} needs MongoDB {since}{_MARK}{version}")


def is_unavailable(error: MongoError) -> bool:
    """Recognize such an error, also after a parser has added its context to the message."""
    return _MARK in error.message
