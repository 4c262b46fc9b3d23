"""The first user of a cluster, named by the environment as MongoDB's container images have it.

`MONGO_INITDB_ROOT_USERNAME` and `MONGO_INITDB_ROOT_PASSWORD`, or the same with `_FILE` for files
that hold them, make an administrator where there is no user yet, and have `psdb up` ask who its
clients are, as `--auth` does. Without them `psdb up --auth` asks a person who begins a cluster.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Final, TypeAlias

from psdb_base.values import Document

Ask: TypeAlias = Callable[[Document], Awaitable[Document]]
"""Runs a command on the database `admin`."""

_NAME: Final = "MONGO_INITDB_ROOT_USERNAME"
_SECRET: Final = "MONGO_INITDB_ROOT_PASSWORD"  # noqa: S105 -- a variable's name


def named(environment: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the name and password that an environment gives, if any.

    Raises:
        ValueError: One of them is missing, or given twice, or its file cannot be read.

    """
    name, secret = (_value(environment, one) for one in (_NAME, _SECRET))
    if name is None and secret is None:
        return None
    if not name or not secret:
        raise ValueError(f"{_NAME} and {_SECRET} are needed together")
    return name, secret


def _value(environment: Mapping[str, str], name: str) -> str | None:
    file = environment.get(f"{name}_FILE")
    if file is None:
        return environment.get(name)
    if name in environment:
        raise ValueError(f"{name} and {name}_FILE exclude each other")
    try:
        return Path(file).read_text(encoding="utf-8").rstrip("\r\n")
    except (OSError, UnicodeDecodeError) as error:
        raise ValueError(f"cannot read {name}_FILE: {error}") from None


def asked(dbpath: Path) -> tuple[str, str] | None:
    """Ask for the first user of a new folder, where a person is at the terminal."""
    from getpass import getpass

    try:
        if any(dbpath.glob("*")) or not sys.stdout.isatty() or os.tcgetpgrp(0) != os.getpgrp():
            return None
        name = input("Name of the first administrator (none: a client here makes one): ").strip()
        while name:
            secret = getpass("Password: ")
            if secret and secret == getpass("The same again: "):
                return name, secret
            sys.stdout.write("The password is needed twice, and cannot be empty.\n")
    except (EOFError, OSError):  # no terminal, or no answer
        pass
    except KeyboardInterrupt:
        raise SystemExit(130) from None
    return None


async def ensure(ask: Ask, user: tuple[str, str] | None) -> None:
    """Make the user where there is none at all."""
    if user is None or (await ask({"usersInfo": {"forAllDBs": True}}))["users"]:
        return
    await ask({"createUser": user[0], "pwd": user[1], "roles": ["root"]})
