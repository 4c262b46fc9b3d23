"""The mark of a data directory that must not be served without authentication.

Authentication is a flag of each start, so an omitted flag or Compose file would open the data to
every client. `--markSecured` records the decision beside the data.
"""

from __future__ import annotations

import argparse
import os
import platform
import shlex
from pathlib import Path
from typing import Final

from psdb_store.files.durable import replace_file
from psdb_world.ports import Disk

NAME: Final = "auth.required"


def write(disk: Disk, dbpath: str) -> None:
    if not disk.exists(path := f"{dbpath}/{NAME}"):
        replace_file(disk, path, b"")


def refusal(options: argparse.Namespace) -> str | None:
    """Return the reason why a server must not start with these options, if there is one."""
    if options.auth or options.command == "router":
        return None
    path = Path(options.dbpath, NAME).absolute()
    if not os.path.lexists(path):
        return None
    remove = shlex.join(["rm", str(path)])
    return (
        f"{path.parent} is marked as secured, but authentication is not enabled. Start the server "
        "with --auth; with Compose, add `-f compose.auth.yaml`. To serve the data without a login "
        f"instead, remove the mark with `{remove}`; with Compose, "
        f"`docker compose run --rm --no-deps {platform.node()} {remove}`"
    )
