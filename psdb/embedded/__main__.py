"""Entry point of the embedded server: `python -m psdb.embedded DIRECTORY [--temporary]`."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from psdb.embedded.directory import ENDPOINT, EXIT_ALREADY_SERVED, LOCK
from psdb.launch.imports import importing_server
from psdb_world.file_lock import lock_file


def main(directory: Path, *, temporary: bool) -> int:
    """Serve a directory unless it already has an embedded server, and return the exit code."""
    try:
        unlock = lock_file(str(directory / LOCK))
    except BlockingIOError:
        return EXIT_ALREADY_SERVED
    try:
        (directory / ENDPOINT).unlink(missing_ok=True)  # left by a server that was killed
        with importing_server():
            from psdb.embedded.server import run

        return run(directory, temporary=temporary)
    finally:
        unlock()
        if temporary:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    code = main(Path(sys.argv[1]), temporary="--temporary" in sys.argv[2:])
    sys.stderr.flush()
    os._exit(code)  # the last client is waiting, and has no use for the interpreter's cleanup
