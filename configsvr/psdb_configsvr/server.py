"""The config server: a `ConfigMember` combined with its command table."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_configsvr.catalog import settings, sharding_catalog
from psdb_configsvr.commands import security
from psdb_configsvr.commands.table import CONFIG_COMMANDS
from psdb_configsvr.ddl import (
    alter_collection,
    create_indexes,
    drop_collection,
    drop_database,
    move_primary,
    refine_key,
    rename_collection,
    shard_collection,
)
from psdb_configsvr.foreign.move import FOREIGN_MOVE
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.resharding.coordinator import RESHARD
from psdb_configsvr.shards import leftovers
from psdb_world.ports import World

COORDINATED: Final = (
    alter_collection.ALTER,
    create_indexes.CREATE_INDEXES,
    drop_collection.DROP,
    drop_database.DROP_DATABASE,
    FOREIGN_MOVE,
    move_primary.MOVE_PRIMARY,
    refine_key.REFINE,
    rename_collection.RENAME,
    RESHARD,
    shard_collection.SHARD_COLLECTION,
)
"""The kinds of catalog change that the config server's primary coordinates."""


class ConfigServer(ConfigMember):
    """A config server with its commands and its coordinators."""

    def __init__(self, world: World, options: Document, dbpath: str) -> None:
        super().__init__(world, CONFIG_COMMANDS, options, dbpath)

    async def on_step_up(self) -> None:
        """Initialize the catalog and resume the changes that an earlier primary began."""
        await super().on_step_up()
        await sharding_catalog.ensure_version(self.cluster.store)
        await self.cluster.store.ready("chunks")  # creates the indexes that reads rely on
        await settings.ensure_validator(self.cluster.store)
        self.coordinators.resume(COORDINATED, self.cluster)
        self.coordinators.spawn(leftovers.remove(self.cluster))
        self.coordinators.spawn(self.cluster.store.cap_logs())
        security.announce(self)
