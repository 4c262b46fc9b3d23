"""`--dbpath` of the tools that otherwise connect to a server: a server for the time of one command.

The directory of `psdb.open` or of a plain `psdb up` is opened in place, and so is that of a
standalone server unless the tool only reads. Everything else is served from a read-only copy.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from psdb import recovery
from psdb.cli.argument_types import seed_list
from psdb.cli.messages import print_error
from psdb.embedded import lease
from psdb.embedded.directory import COPY, LOCK, STANDALONE, TOOL
from psdb.launch import data_directory
from psdb.launch.data_directory import BACKUP_INDEX, DISK, DirectoryError
from psdb.tools.connecting import arguments, set_client_options
from psdb_base.errors import Code, MongoError
from psdb_store.files import derived, manifest
from psdb_store.files.inventory import JOURNAL, take_inventory
from psdb_store.log import hard_state
from psdb_world.files.file_lock import is_locked

_ADDRESS_FLAGS: Final = ("host", "port", "positional_uri", "uri")
_SERVER_DIRECTORIES: Final = ("data", derived.DIRECTORY, JOURNAL)


@contextmanager
def serving(options: argparse.Namespace) -> Iterator[None]:
    """Serve the directory, and put the server's address and login into the options."""
    has_seeds = hasattr(options, "addresses")  # which the parser does not allow beside the flag
    if arguments() or (not has_seeds and any(getattr(options, one, 0) for one in _ADDRESS_FLAGS)):
        raise DirectoryError("--dbpath replaces the address, the login and TLS; omit those options")
    with ExitStack() as stack:
        try:
            held = _acquire(Path(options.served_directory), options, stack)
        except MongoError as error:
            if error.code != Code.DB_PATH_IN_USE:
                raise
            raise DirectoryError(
                f"a server is running on {options.served_directory}; give its address instead"
            ) from None
        stack.callback(held.release)
        options.uri, options.addresses = held.uri, seed_list(held.uri)
        set_client_options(options)
        yield


def _acquire(path: Path, options: argparse.Namespace, stack: ExitStack) -> lease.Lease:
    command = options.command
    if is_locked(str(path / LOCK)):
        return lease.acquire(path, flags=(TOOL,))  # another process has it open
    _check_not_inside(path)
    if not (path / BACKUP_INDEX).exists() and (flags := _in_place(path, command)) is not None:
        return lease.acquire(path, flags=(TOOL, *flags))
    if command == "import" or getattr(options, "allowWrites", False):
        raise DirectoryError(
            f"{path} is a backup, is read-only, or belongs to a deployment of several servers, so "
            "it cannot be changed in place; start the deployment, and give its address instead"
        )
    # The copy is removed in a `finally` block, which the default action of SIGTERM would skip.
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    stack.callback(signal.signal, signal.SIGTERM, previous)
    copy = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="psdb-")))
    for warning in recovery.readable_copy.write(path, copy):
        print_error(f"warning: {warning}", f"psdb {command}")
    if command != "export":
        print_error(f"{path} is opened read-only", f"psdb {command}")
    return lease.acquire(copy, flags=(TOOL, COPY))


def _check_not_inside(path: Path) -> None:
    """Refuse a part of a backup or of a server's files, where a new database would be created."""
    resolved = path.resolve()
    for part in (*reversed(resolved.parents), resolved):
        holder = part.parent
        if part.name in _SERVER_DIRECTORIES and (holder / JOURNAL).is_dir():
            if (holder / hard_state.NAME).exists():
                raise DirectoryError(f"{path} is only a part of a data directory; name {holder}")
        # An unrelated file may have the name of the index, but a backup has no member state.
        is_saved = (part / manifest.NAME).exists() and not (part / hard_state.NAME).exists()
        if is_saved and (holder / BACKUP_INDEX).exists():
            raise DirectoryError(f"{path} is only a part of a backup; name {holder}")


def _in_place(path: Path, command: str) -> tuple[str, ...] | None:
    """Return the flags of the server that may change a directory, or None if it must be copied."""
    if command in ("import", "shell") and not data_directory.has_data(path):
        if inner := data_directory.servers_in(path):
            data_directory.check_readable(path)
            raise DirectoryError(f"{path} is not a data directory, but {path / inner[0]} is")
        return ()
    kind = data_directory.kind_of(path)
    with data_directory.stopped(path, kind):
        if not os.access(path, os.W_OK) or kind == "processes":
            return None
        if kind == "one process":
            return None if data_directory.has_separate_servers(path) else ()
        return (STANDALONE,) if command != "export" and _is_independent(path) else None


def _is_independent(path: Path) -> bool:
    """Return whether a server belongs to neither a replica set nor a sharded cluster."""
    member = asyncio.run(take_inventory(DISK, str(path)))
    is_sharded = data_directory.shard_identities(path, member) or data_directory.has_shards(member)
    return member.membership is None and not is_sharded
