"""`psdb up`."""

from psdb.commands.common.servers import main
from psdb.launch.options.server_options import declare_up as declare

__all__ = ["declare", "main"]
