"""The config server's command table, which extends that of a shard member."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable
from psdb_shardsvr.commands.table import MEMBER_COMMANDS


def _routing() -> Iterable[Command]:
    from psdb_configsvr.commands import key_analysis, routing, shards

    return (*key_analysis.COMMANDS, *routing.COMMANDS, *shards.COMMANDS)


def _others() -> Iterable[Command]:
    from psdb_configsvr.commands import (
        balancer,
        chunks,
        ddl,
        metadata_check,
        resharding,
        shard_collection,
        zones,
    )

    return (
        *balancer.COMMANDS,
        *chunks.COMMANDS,
        *ddl.COMMANDS,
        *metadata_check.COMMANDS,
        *resharding.COMMANDS,
        *shard_collection.COMMANDS,
        *zones.COMMANDS,
    )


CONFIG_COMMANDS: Final = CommandTable(_routing, _others, *MEMBER_COMMANDS.parts)
