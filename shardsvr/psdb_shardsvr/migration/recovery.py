"""Recovery of the migrations that an earlier primary left unfinished."""

from __future__ import annotations

from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.donor import MOVE_RANGE
from psdb_shardsvr.migration.participant_block import BLOCK


def resume(migrations: Migrations) -> None:
    """Restart the coordinator of every migration that has a stored document."""
    migrations.coordinators.resume((MOVE_RANGE, BLOCK), migrations)
