"""`--dbpath` of the tools that otherwise connect to a server: a server for the time of one command.

The server changes no file until the tool writes; see `psdb.embedded.server`.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from psdb.client.connecting import arguments, set_client_options
from psdb.directory.data_directory import DirectoryError, has_data
from psdb.embedded import lease
from psdb.embedded.directory import EXISTING, READ_ONLY, TOOL
from psdb.terminal.argument_types import seed_list
from psdb.terminal.messages import print_error

_ADDRESS_FLAGS: Final = ("host", "port", "positional_uri", "uri")


@contextmanager
def serving(options: argparse.Namespace) -> Iterator[None]:
    """Serve the directory, and put the server's address and login into the options."""
    has_seeds = hasattr(options, "addresses")  # which the parser does not allow beside the flag
    if arguments() or (not has_seeds and any(getattr(options, one, 0) for one in _ADDRESS_FLAGS)):
        raise DirectoryError("--dbpath replaces the address, the login and TLS; omit those options")
    path, command = Path(options.served_directory), options.command
    must_write = command in ("import", "undo") or getattr(options, "allowWrites", False)
    flags = [TOOL] if command in ("import", "shell") else [TOOL, EXISTING]
    held = lease.acquire(path, flags=[*flags, READ_ONLY] if command == "export" else flags)
    try:
        endpoint, title = held.endpoint, f"psdb {command}"
        if must_write and not endpoint.is_writable:
            raise DirectoryError(
                f"{path} is a backup, is read-only, or belongs to a deployment of several servers, "
                "so it cannot be changed in place; start the deployment, and give its address "
                "instead"
            )
        for warning in endpoint.warnings:
            print_error(f"warning: {warning}", title)
        if command != "export" and not endpoint.is_writable:
            print_error(f"{path} is opened read-only", title)
        elif command != "export" and endpoint.is_outdated:
            print_error(
                f"warning: {path} has the format of an earlier release. The first write upgrades "
                "it, and that release can then no longer open it",
                title,
            )
        if command == "import" and not has_data(held.directory):
            # An application's lease creates the database, which an empty input would not do.
            lease.acquire(path).release()
        options.uri, options.addresses = held.uri, seed_list(held.uri)
        set_client_options(options)
        yield
    finally:
        held.release()
