"""The version of MongoDB that a new deployment behaves as."""

from __future__ import annotations

import os
import re
import sys
from typing import Final

from psdb.testserver import selection
from psdb_base import mongodb_versions

_NUMBER: Final = re.compile(r"(\d+)(\.\d+)*")
_MONGOMOCK_VARIABLE: Final = "MONGODB"
_variable: Final = os.environ.get
"""Bound now, because tests patch it to return one value for every name."""


def _from_environment() -> str | None:
    other = _variable(_MONGOMOCK_VARIABLE, "")  # an application may keep its address there
    is_version = _NUMBER.fullmatch(other) and other.count(".") in (1, 2)
    return _variable(mongodb_versions.VARIABLE) or (other if is_version else None)


_AT_IMPORT: Final = _from_environment()
"""This still applies while a test has cleared the environment."""


def _supported(text: str) -> mongodb_versions.Version:
    """Suites name the old versions that mongomock imitates, which select the oldest here."""
    if (found := _NUMBER.fullmatch(text)) and int(found[1]) < mongodb_versions.OLDEST.array[0]:
        return mongodb_versions.OLDEST
    return mongodb_versions.parse(text)


def default() -> str:
    """Return `SERVER_VERSION` as it is until a test assigns it."""
    given = selection.version or _from_environment() or _AT_IMPORT
    return (_supported(given) if given else mongodb_versions.LATEST).release


def selected(given: str | None) -> str:
    """Return the series of a given version, or else of `SERVER_VERSION`. Raises ValueError."""
    return str(_supported(str(given or sys.modules[__package__].SERVER_VERSION)))
