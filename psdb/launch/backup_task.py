"""The continuous backup of `psdb up --backupTo`, which runs in that command's own process."""

from __future__ import annotations

import argparse
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from psdb import archive

if TYPE_CHECKING:
    from psdb_server.peers.shards import Shard
    from psdb_wire.channel import LocalChannel


@asynccontextmanager
async def running(
    options: argparse.Namespace,
    connect: Callable[[], LocalChannel | Shard],
    report: Callable[[str], None] | None = None,
) -> AsyncIterator[None]:
    """Run the backup meanwhile, if one is requested. Raises UsageError for its destination."""
    if not getattr(options, "backupTo", None):
        yield
        return
    channel = connect()
    run = partial(channel.command, "admin")
    try:
        async with archive.service.of_server(run, options, report or archive.service.to_stderr):
            yield
    finally:
        await channel.close()
