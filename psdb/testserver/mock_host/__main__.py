"""Entry point of the mock's host. It can exit during its imports, which take most of its start."""

from __future__ import annotations

import os
import sys
import threading
from contextlib import ExitStack
from queue import SimpleQueue
from typing import Final

from psdb.launch.imports import importing_server
from psdb_world.platforms import system

_WAIT_SECONDS: Final = 3600.0
_READ_BYTES: Final = 65536


def _read_until_closed(descriptor: int, names: SimpleQueue[bytes], at_exit: ExitStack) -> None:
    rest = b""
    while True:
        # On Windows, a blocking read of stdin would also block the loading of libraries.
        if system.is_pipe_readable(descriptor, _WAIT_SECONDS):
            if not (data := os.read(descriptor, _READ_BYTES)):
                at_exit.close()
                os._exit(0)
            *lines, rest = (rest + data).split(b"\n")
            for line in filter(None, lines):
                names.put(line)


if __name__ == "__main__":
    removals: SimpleQueue[bytes] = SimpleQueue()
    cleanups = ExitStack()
    arguments = sys.stdin.fileno(), removals, cleanups
    threading.Thread(target=_read_until_closed, args=arguments, daemon=True).start()
    with importing_server(keeps_code=True):
        from psdb.testserver.mock_host import host
    host.run(removals.get, cleanups)
