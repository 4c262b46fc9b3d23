"""The rule for `MONGODB_INITDB_ROOT_*` variables on a volume that has data but no user.

Such a volume was served without authentication, although its owner may have given a password all
along. Creating the user or locking every client out would hide that, so the server does not start.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import psdb
from psdb.directory import data_directory, secured_directory
from psdb.launch import first_user
from psdb.terminal.errors import UsageError


def check(dbpath: Path, environment: Mapping[str, str]) -> None:
    """Raise UsageError, with the steps that add a user, unless the volume is new or has one."""
    if not first_user.has_only_alias(environment) or not data_directory.has_data(dbpath):
        return
    if secured_directory.marks(dbpath) or _has_user(dbpath):
        return
    raise UsageError(
        f"{first_user.ALIAS_PREFIX}ROOT_* are set, but {dbpath} has data and no user, so every "
        "client could use it without a password. Nothing was changed. To add the user:\n"
        "  1. Start the container without these variables, and run:\n"
        "     docker exec -it CONTAINER psdb shell admin --eval "
        '\'db.createUser({user: "NAME", pwd: passwordPrompt(), roles: ["root"]})\'\n'
        "  2. Start it with the variables again"
    )


def _has_user(dbpath: Path) -> bool:
    try:
        with psdb.open(dbpath, read_only=True) as client:
            return client.admin["system.users"].find_one() is not None
    except psdb.OpenError as error:
        raise data_directory.DirectoryError(str(error)) from None
