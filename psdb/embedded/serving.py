"""`--dbpath` of the tools that otherwise connect to a server: a server for the time of one command.

The server changes no file until the tool writes; see `psdb.embedded.server`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from psdb.client.target import Target
from psdb.directory.data_directory import DirectoryError, has_data
from psdb.embedded import lease
from psdb.embedded.directory import EXISTING, READ_ONLY, TOOL
from psdb.terminal.messages import print_error
from psdb_base import optional

HELP: Final = "open this data directory or backup, instead of connecting to a server"


@contextmanager
def served(
    target: Target, title: str, *, writes: bool | None = None, may_be_new: bool = False
) -> Iterator[Target]:
    """Yield a target with an address and a login, which for a directory are those of its server.

    `writes` is None if the user decides that later. `title` precedes the warnings.
    """
    if target.directory is None:
        yield target
        return
    optional.warn_if_absent("icu")
    path = Path(target.directory)
    flags = [TOOL] + [EXISTING] * (not may_be_new) + [READ_ONLY] * (writes is False)
    held = lease.acquire(path, flags=flags)
    try:
        endpoint = held.endpoint
        if writes and not endpoint.is_writable:
            raise DirectoryError(
                f"{path} is a backup, is read-only, or belongs to a deployment of several servers, "
                "so it cannot be changed in place",
                "start the deployment, and give its address instead",
            )
        for warning in endpoint.warnings:
            print_error(f"warning: {warning}", title)
        if writes is not False and not endpoint.is_writable:
            print_error(f"{path} is opened read-only", title)
        elif writes is not False and endpoint.is_outdated:
            print_error(
                f"warning: {path} has the format of an earlier release. The first write upgrades "
                "it, and that release can then no longer open it",
                title,
            )
        if writes and may_be_new and not has_data(held.directory):
            # An application's lease creates the database, which an empty input would not do.
            lease.acquire(path).release()
        yield Target.parse(held.uri)._replace(directory=target.directory)
    finally:
        held.release()
