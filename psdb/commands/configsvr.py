"""`psdb configsvr`."""

from psdb.commands.common.servers import main
from psdb.launch.options.server_options import declare_configsvr as declare

__all__ = ["declare", "main"]
