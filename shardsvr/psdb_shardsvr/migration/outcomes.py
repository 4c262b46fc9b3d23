"""Fencing: a shard asks the config server to abort a migration unless it has committed.

The config server decides the outcome of each migration id exactly once, so a commit that arrives
after the fence is rejected.
"""

from __future__ import annotations

import asyncio
from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_shardsvr.migration.context import Migrations

_RETRY_SECONDS: Final = 0.5


async def fence(migrations: Migrations, identifier: Binary) -> str:
    """Abort an operation unless it has committed, and return `committed` or `aborted`."""
    reply = await _ask(migrations, {"_configsvrFenceMigration": 1, "id": identifier})
    outcome: str = reply["outcome"]
    return outcome


async def wait_for_drop(migrations: Migrations, identifier: Binary) -> None:
    """Wait until no running drop holds the critical section with this id."""
    await _ask(migrations, {"_configsvrAwaitDrop": 1, "id": identifier})


async def _ask(migrations: Migrations, command: Document) -> Document:
    """Repeat a command until it succeeds."""
    while True:
        try:
            return await migrations.peers.config.command("admin", command)
        except MongoError as error:
            migrations.sharding.log.warning(
                5064600, "The outcome of a migration is not known yet", error=str(error)
            )
            await asyncio.sleep(_RETRY_SECONDS)
