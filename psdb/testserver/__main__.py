"""Entry point of the test server process, which `psdb.testing` starts."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING

from psdb.cli import main
from psdb.testserver.run import run

if TYPE_CHECKING:
    from psdb.testserver.service import Service


async def serve_requests(service: Service) -> int:
    """Print the path of the control socket, then serve requests until stdin is closed."""
    service.end_on_stdin_close()
    path = service.directory / "control"
    await asyncio.start_unix_server(service.handle_connection, path)
    sys.stdout.write(f"{path}\n")
    sys.stdout.flush()
    await service.ended.wait()
    return 0


if __name__ == "__main__":
    sys.exit(run(serve_requests, main))
