"""`--fork` and `--shutdown`: starting a server in the background, and stopping it."""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from psdb.cli.exit_codes import EXIT_FAILED
from psdb.cli.messages import print_error, print_line
from psdb_world.file_lock import lock_file

_POLL_SECONDS: Final = 0.01


def fork() -> Callable[[], None]:
    """Continue in a child process, and return the function with which it reports that it is ready.

    The parent exits after that report, or with the child's exit code if the child fails. Until
    then, the child's error messages reach the parent's stderr.
    """
    print_line("about to fork child process, waiting until server is ready for connections.")
    reader, writer = os.pipe()
    if pid := os.fork():
        os.close(writer)
        print_line(f"forked process: {pid}")
        if os.read(reader, 1):
            print_line("child process started successfully, parent exiting")
            sys.exit(0)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        print_line(f"ERROR: child process failed, exited with {code}")
        sys.exit(code if code > 0 else EXIT_FAILED)
    os.close(reader)
    os.setsid()

    def report_ready() -> None:
        # A caller that captures the output waits until every process has closed its pipes.
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in (0, 1, 2):
            os.dup2(null, descriptor)
        os.close(null)
        with suppress(OSError):  # the parent has been killed
            os.write(writer, b"1")
        os.close(writer)

    return report_ready


def shut_down(lock: Path) -> int:
    """Stop the server that holds a lock file, wait until it has released its data, and return 0."""
    pid = lock.read_text(encoding="ascii").strip() if _is_locked(lock) else ""
    if not pid.isdigit():
        print_error(f"no server is running with the dbpath {lock.parent}")
        return EXIT_FAILED
    print_line(f"Killing process with pid: {pid}")
    os.kill(int(pid), signal.SIGTERM)
    while _is_locked(lock):
        time.sleep(_POLL_SECONDS)
    return 0


def _is_locked(lock: Path) -> bool:
    try:
        if lock.exists():
            lock_file(str(lock))()
    except BlockingIOError:
        return True
    return False
