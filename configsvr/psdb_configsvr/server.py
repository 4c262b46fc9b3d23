"""The config server: a member whose `config` database is the sharding catalog."""

from __future__ import annotations

from typing import Final

from psdb_base.values import Document
from psdb_configsvr.balancer import commands, loop
from psdb_configsvr.catalog import (
    key_analysis,
    metadata_check,
    routing,
    shard_hosts,
    sharding_catalog,
    store,
    zones,
)
from psdb_configsvr.ddl import (
    drop_collection,
    drop_database,
    move_primary,
    refine_key,
    remove_shard,
    rename_collection,
    shard_collection,
)
from psdb_configsvr.foreign import leases
from psdb_configsvr.foreign.move import FOREIGN_MOVE
from psdb_configsvr.migration import coordinator
from psdb_configsvr.resharding import commands as resharding
from psdb_configsvr.resharding.coordinator import RESHARD
from psdb_server.dispatch.command import CommandTable, make_table
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_world.ports import World

CONFIG_COMMANDS: Final[CommandTable] = make_table(
    tuple(MEMBER_COMMANDS.values()),
    commands.COMMANDS,
    sharding_catalog.COMMANDS,
    drop_collection.COMMANDS,
    drop_database.COMMANDS,
    key_analysis.COMMANDS,
    leases.COMMANDS,
    metadata_check.COMMANDS,
    coordinator.COMMANDS,
    move_primary.COMMANDS,
    refine_key.COMMANDS,
    remove_shard.COMMANDS,
    rename_collection.COMMANDS,
    resharding.COMMANDS,
    routing.COMMANDS,
    shard_collection.COMMANDS,
    zones.COMMANDS,
)

COORDINATED: Final = (
    drop_collection.DROP,
    drop_database.DROP_DATABASE,
    FOREIGN_MOVE,
    move_primary.MOVE_PRIMARY,
    refine_key.REFINE,
    rename_collection.RENAME,
    RESHARD,
    shard_collection.SHARD_COLLECTION,
)
"""The changes of the catalog that the config server's primary drives."""


class ConfigServer(Member):
    """A member that also keeps the catalog and runs the changes of it.

    Attributes:
        balancer: Moves ranges between shards.
        seals: When the last lease ends, of each foreign database whose writes are held back.

    """

    is_config_server = True

    def __init__(self, world: World, options: Document, dbpath: str) -> None:
        super().__init__(world, CONFIG_COMMANDS, options, dbpath)
        self.balancer = loop.Balancer(self)
        self.seals: dict[str, float] = {}

    async def on_step_up(self) -> None:
        """See that the catalog has its version; go on with what was begun."""
        await super().on_step_up()
        await sharding_catalog.ensure_version(self)
        await store.ready(self, "chunks")  # with the indexes it is read by
        self.sharding.service.resume(COORDINATED)

    async def start(self) -> None:
        """Start the member and its background work, which rests while this is not the primary."""
        await super().start()
        self.spawn(self.balancer.run())
        self.spawn(shard_hosts.follow(self))
        self.spawn(routing.forget_outcomes(self))
