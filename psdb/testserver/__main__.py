"""Entry point of the test server process, which `psdb.testing` starts."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from psdb.cli import main
from psdb.testserver.run import run
from psdb_world.platforms import system

if TYPE_CHECKING:
    from psdb.testserver.service import Service


async def serve_requests(service: Service) -> int:
    """Print the path of the control socket, then serve requests until stdin is closed."""
    service.end_on_stdin_close()
    path = await system.listen_privately(
        service.handle_connection, str(service.directory / "control")
    )
    sys.stdout.write(f"{path}\n")
    sys.stdout.flush()
    await service.ended.wait()
    return 0


if __name__ == "__main__":
    sys.exit(run(serve_requests, main))
