"""The rules that keep a secured data directory secured.

Authentication is a flag of each start, so an omitted flag or Compose file would open the data to
every client. A mark beside the data therefore records the decision:

1. A server marks its directory once it enforces authentication and has a user or a key. Without
   either, no one could log in, and a mistaken `--auth` would lock the owner out.
2. On a marked directory, `psdb up` enforces authentication. A server that was started by hand
   refuses instead, because it cannot know its key. `--noauth` waives the login for one start.
3. Each member of `psdb up` has its own mark, because its subdirectory can be started or copied
   alone. Backups and restores carry the mark too.

MongoDB's scripts start `mongod` alternately with and without `--auth`. With `--asMongod`, a server
therefore writes a mark only on request, and none of its flags overrides one.
"""

from __future__ import annotations

import argparse
import platform
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from psdb.directory import data_directory
from psdb.directory.data_directory import DISK
from psdb.terminal.errors import UsageError
from psdb.terminal.messages import print_error
from psdb_store.errors import is_disk_full
from psdb_store.files import secured_mark
from psdb_world.ports import Disk


def marks(directory: Path) -> list[Path]:
    """Return the marks of a data directory or a backup, and of the members of `psdb up` in it."""
    names = [""]
    with suppress(OSError):  # whatever opens the directory reports this
        for kind in ("one process", "processes"):
            names += data_directory.member_names(directory, kind)
    places = dict.fromkeys((directory / name).resolve() for name in names)  # a restore makes links
    return [one / secured_mark.NAME for one in places if secured_mark.exists(DISK, str(one))]


def apply(options: argparse.Namespace) -> None:
    """Set `auth`, `markSecured` and `marks_at_first_user` as the directory requires.

    Raises UsageError if the server must not start with these options.
    """
    if options.command == "router":
        return
    is_waived = options.noauth and not options.asMongod
    if not options.auth and not is_waived and (found := marks(Path(options.dbpath))):
        if options.command != "up" or options.asMongod or options.transitionToAuth:
            raise UsageError(_refusal(options, found))
        options.auth = True
    if options.auth and not options.asMongod:
        options.markSecured = options.markSecured or options.authenticates_servers
        options.marks_at_first_user = not options.markSecured


def write(disk: Disk, directories: Sequence[str]) -> None:
    """Mark the directories of a server that is starting. It starts on a full disk, too."""
    try:
        for directory in directories:
            secured_mark.write(disk, directory)
    except OSError as error:
        if not is_disk_full(error):
            raise
        print_error(
            f"cannot mark {directories[0]} as secured until the next start: {error.strerror}"
        )


def _refusal(options: argparse.Namespace, found: list[Path]) -> str:
    remove = shlex.join(["rm", *map(str, found)])
    once = "" if options.asMongod else "add --noauth for one start, or "
    return (
        f"{Path(options.dbpath).absolute()} is marked as secured, but authentication is not "
        "enabled. Start the server with --auth, or with the --keyFile of its replica set; with "
        "Compose, add `-f compose.auth.yaml`. To serve the data without a login instead, "
        f"{once}remove the mark with `{remove}`; with Compose, "
        f"`docker compose run --rm --no-deps {platform.node()} {remove}`"
    )
