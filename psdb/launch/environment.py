"""The environment of the servers that an application or a test starts."""

from __future__ import annotations

import os
from typing import Final

from psdb_base import mongodb_versions

_INHERITED: Final = frozenset(
    {
        "PYTHONDONTWRITEBYTECODE",
        "PYTHONHOME",
        "PYTHONNOUSERSITE",
        "PYTHONPATH",
        "PYTHONPYCACHEPREFIX",
        "PYTHONUSERBASE",
    }
)
"""The `PYTHON*` variables that servers inherit. Others (-O, -W) apply to the application only."""
_NOT_INHERITED: Final = (
    "COV_CORE_",
    "COVERAGE_PROCESS_",
    "MONGO_INITDB_ROOT_",
    "MONGODB_INITDB_ROOT_",
)


def server_environment() -> dict[str, str]:
    """Return this process's environment without its coverage and interpreter settings."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(_NOT_INHERITED)
        and (name in _INHERITED or not name.startswith("PYTHON"))
    }


def version_flags() -> list[str]:
    """Return the flag for the version of MongoDB that the environment selects, if it does."""
    chosen = os.environ.get(mongodb_versions.VARIABLE)
    return [mongodb_versions.FLAG, chosen] if chosen else []
