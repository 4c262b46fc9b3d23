"""Creation of a cluster's first administrator.

The credentials come from `MONGO_INITDB_ROOT_USERNAME` and `MONGO_INITDB_ROOT_PASSWORD` (or from
files named by their `_FILE` variants), as in MongoDB's container image. Its other images spell them
`MONGODB_INITDB_*`, which is equivalent. These variables imply `--auth`. Without them,
`psdb up --auth` prompts for the credentials if there is no user.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Mapping
from getpass import getpass
from typing import Final

from psdb.terminal.errors import UsageError
from psdb_base.documents.values import Document
from psdb_base.text_files import TextError, read_text_file
from psdb_world.platforms import system

type AdminCommand = Callable[[Document], Awaitable[Document]]
"""Runs a command on the `admin` database."""

VARIABLES: Final = ("MONGO_INITDB_ROOT_USERNAME", "MONGO_INITDB_ROOT_PASSWORD")
PREFIX: Final = "MONGO_INITDB_"
ALIAS_PREFIX: Final = "MONGODB_INITDB_"


def from_environment(environment: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the user name and password, or None if neither is set.

    Raises UsageError if a value is missing, is given twice, or is in an unreadable file.
    """
    name, password = (value_of(environment, variable) for variable in VARIABLES)
    if name is None and password is None:
        return None
    if not name or not password:
        raise UsageError(f"{' and '.join(VARIABLES)} must both be set and not be empty")
    return name, password


def without_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of an environment without the administrator's credentials."""
    return {
        name: value
        for name, value in environment.items()
        if name.removesuffix("_FILE").replace(ALIAS_PREFIX, PREFIX) not in VARIABLES
    }


def alias(name: str) -> str:
    """Return a variable's name in `mongodb-atlas-local` and `mongodb-community-server`."""
    return name.replace(PREFIX, ALIAS_PREFIX)


def has_only_alias(environment: Mapping[str, str]) -> bool:
    """Return whether the password is given under its alias alone."""
    password = VARIABLES[1]
    return bool(_value(environment, alias(password))) and not _value(environment, password)


def value_of(environment: Mapping[str, str], name: str) -> str | None:
    """Return the value of a variable or its alias. Raises UsageError if they contradict."""
    first, second = _value(environment, name), _value(environment, alias(name))
    if first and second and first != second:
        raise UsageError(f"{name} and {alias(name)} have different values; remove one of them")
    return second if first is None else first or second or ""


def _value(environment: Mapping[str, str], name: str) -> str | None:
    file = environment.get(f"{name}_FILE")
    if file is None:
        return environment.get(name)
    if name in environment:
        raise UsageError(f"{name} and {name}_FILE cannot both be set")
    try:
        return read_text_file(file).rstrip("\r\n")
    except (OSError, TextError) as error:
        raise UsageError(f"cannot read {name}_FILE: {error}") from None


def can_prompt() -> bool:
    """Return whether this process runs in a terminal's foreground."""
    return sys.stdout.isatty() and system.is_in_foreground()


def prompt() -> tuple[str, str] | None:
    """Ask for the credentials. Returns None if the user declines."""
    try:
        name = input("Name of the first administrator (leave empty to create none): ").strip()
        while name:
            password = getpass("Password: ")
            if password and password == getpass("Enter it again: "):
                return name, password
            sys.stdout.write("The passwords must match and must not be empty.\n")
    except EOFError, OSError:  # the input has ended
        pass
    except KeyboardInterrupt:
        raise SystemExit(130) from None
    return None


async def users_exist(run: AdminCommand) -> bool:
    return bool((await run({"usersInfo": {"forAllDBs": True}}))["users"])


async def ensure(run: AdminCommand, user: tuple[str, str] | None) -> None:
    """Create the administrator unless the cluster already has a user."""
    if user is not None and not await users_exist(run):
        await run(create_command(user))


async def create_if_absent(run: AdminCommand, user: tuple[str, str]) -> bool:
    """Create the administrator unless its name is taken, and return whether it was created."""
    if (await run({"usersInfo": {"user": user[0], "db": "admin"}}))["users"]:
        return False
    await run(create_command(user))
    return True


def create_command(user: tuple[str, str]) -> Document:
    return {"createUser": user[0], "pwd": user[1], "roles": ["root"]}
