"""Entry point of the embedded server: `python -m psdb.embedded DIR [VERSION] [FLAG]`."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from psdb.cli.exit_codes import EXIT_FAILED
from psdb.embedded.directory import ALREADY_SERVED, COPY, ENDPOINT, LOCK, TEMPORARY
from psdb.launch.imports import importing_server
from psdb_base.mongodb_versions import CHOICES, LATEST
from psdb_world.files import ownership
from psdb_world.files.file_lock import lock_file


def main(directory: Path, version: str, flags: list[str]) -> int:
    """Serve a directory unless it already has an embedded server, and return the exit code."""
    lock = directory / LOCK
    is_first = not lock.exists()
    ownership.preserve(str(directory))
    try:
        held = lock_file(str(lock))
    except BlockingIOError:
        os.write(1, ALREADY_SERVED)
        return EXIT_FAILED
    try:
        (directory / ENDPOINT).unlink(missing_ok=True)  # left by a server that was killed
        with importing_server():
            from psdb.embedded.server import is_usable, run

        if COPY in flags or is_usable(directory, flags):
            return run(directory, held, version, flags)
        if is_first:
            lock.unlink()  # a refusal leaves the directory as it was
        return EXIT_FAILED
    finally:
        is_ours = held.is_current
        held()
        if (TEMPORARY in flags or COPY in flags) and is_ours:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    chosen = next((word for word in sys.argv[2:] if word in CHOICES), str(LATEST))
    code = main(Path(sys.argv[1]), chosen, sys.argv[2:])
    sys.stderr.flush()
    os._exit(code)  # the last client is waiting, and has no use for the interpreter's cleanup
