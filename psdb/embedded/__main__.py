"""Entry point of the embedded server: `python -m psdb.embedded DIR [VERSION] [FLAG ...]`."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from psdb.embedded import runtime_directory
from psdb.embedded.directory import ALREADY_SERVED, ENDPOINT, LOCK, RUNTIME, TEMPORARY
from psdb.launch.imports import importing_server
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb_base.mongodb_versions import CHOICES, LATEST
from psdb_world.files import ownership
from psdb_world.files.file_lock import FileLock, lock_file


def main(directory: Path, version: str, flags: list[str]) -> int:
    """Serve a directory unless it already has an embedded server, and return the exit code."""
    runtime = Path(flags[flags.index(RUNTIME) + 1]) if RUNTIME in flags else directory
    is_first = not (runtime / LOCK).exists()
    ownership.preserve(str(directory))
    if (held := _lock(runtime)) is None:
        os.write(1, ALREADY_SERVED)
        return EXIT_FAILED
    try:
        (runtime / ENDPOINT).unlink(missing_ok=True)  # left by a server that was killed
        with importing_server(keeps_code=True):
            from psdb.embedded.server import run

        code = run(directory, runtime, held, version, flags)
        if code is None and is_first and RUNTIME not in flags:
            (runtime / LOCK).unlink()  # a refusal leaves the directory as it was
        return EXIT_FAILED if code is None else code
    finally:
        is_ours = held.is_current
        if RUNTIME in flags and is_ours:
            runtime_directory.remove(runtime)
        held()
        if TEMPORARY in flags and is_ours:
            shutil.rmtree(directory, ignore_errors=True)


def _lock(runtime: Path) -> FileLock | None:
    """Return None if another server holds the lock, or is removing its runtime directory."""
    runtime.mkdir(0o700, exist_ok=True)
    try:
        held = lock_file(str(runtime / LOCK))
    except BlockingIOError, FileNotFoundError:
        return None
    return held if held.is_current else None


if __name__ == "__main__":
    chosen = next((word for word in sys.argv[2:] if word in CHOICES), str(LATEST))
    code = main(Path(sys.argv[1]), chosen, sys.argv[2:])
    sys.stderr.flush()
    os._exit(code)  # the last client is waiting, and has no use for the interpreter's cleanup
