"""`psdb router`."""

from psdb.commands.common.servers import main
from psdb.launch.options.server_options import declare_router as declare

__all__ = ["declare", "main"]
