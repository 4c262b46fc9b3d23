"""`psdb shardsvr`."""

from psdb.commands.common.servers import main
from psdb.launch.options.server_options import declare_shardsvr as declare

__all__ = ["declare", "main"]
