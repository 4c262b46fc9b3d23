"""The config server's command table, which extends that of a shard member."""

from __future__ import annotations

from typing import Final

from psdb_server.dispatch.command_table import CommandTable, modules
from psdb_shardsvr.commands.table import MEMBER_COMMANDS

_PACKAGE: Final = "psdb_configsvr.commands"
_ROUTING: Final = modules(_PACKAGE, "key_analysis", "routing", "shard_removal", "shards")
_OTHERS: Final = modules(
    _PACKAGE,
    "balancer",
    "chunks",
    "ddl",
    "metadata_check",
    "resharding",
    "shard_collection",
    "stranded",
    "zones",
)


CONFIG_COMMANDS: Final = CommandTable(_ROUTING, _OTHERS, *MEMBER_COMMANDS.parts)
