"""The rule for `MONGO_INITDB_ROOT_*` variables that are both empty.

Testcontainers for .NET asks for no user in this way, which MongoDB's image accepts. But Compose
passes the same values when its `.env` file is missing, and that must not turn authentication off.
They are therefore accepted only for a new data directory, in which a file records the choice.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from psdb.directory import data_directory
from psdb.launch.first_user import VARIABLES, alias
from psdb.terminal.errors import UsageError
from psdb.terminal.messages import print_error

_MARKER: Final = "credentials.empty"


def remove() -> bool:
    """Remove the variables from the environment if both are empty, and return whether they were."""
    are_empty = False
    for names in (VARIABLES, tuple(map(alias, VARIABLES))):
        if all(os.environ.get(name) == "" for name in names):
            are_empty = True
            for name in names:
                del os.environ[name]
    return are_empty


def check(dbpath: Path | None, *, are_empty: bool, has_auth: bool) -> None:
    """Record the choice, or raise UsageError if empty variables may be a mistake."""
    if has_auth and dbpath is not None and (dbpath / _MARKER).exists():
        (dbpath / _MARKER).unlink()
    if has_auth or not are_empty:
        return
    problem = f"{' and '.join(VARIABLES)} are empty"
    if dbpath is None or (data_directory.has_data(dbpath) and not (dbpath / _MARKER).exists()):
        raise UsageError(
            f"{problem}, which could open existing data to every client. Give them their values, "
            "or remove them if the server needs no root user"
        )
    data_directory.check_readable(dbpath)
    dbpath.mkdir(parents=True, exist_ok=True)
    (dbpath / _MARKER).touch()
    print_error(f"WARNING: {problem}, and are ignored")
