"""A watchdog that ends a supervised process when its supervisor dies, even if the loop hangs.

The supervisor holds the write end of a pipe, which closes however the supervisor exits. A thread
waits for that and asks the event loop to stop. An orderly shutdown may take as long as it needs,
but an unresponsive loop ends the process at once. That is safe because of the write-ahead log.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Callable
from typing import Final

from psdb_world.platforms import system

_HANGS_SECONDS: Final = 15.0
_PROBE_SECONDS: Final = 0.5
_WAIT_SECONDS: Final = 3600.0
_EXIT_CODE: Final = 1


def watch(descriptor: int, stop: Callable[[], None], hangs_seconds: float = _HANGS_SECONDS) -> None:
    """Call `stop` on the running loop when a pipe closes; exit the process if the loop hangs.

    Args:
        descriptor: The read end of the pipe. Nothing is ever written to it.
        stop: Starts the shutdown.
        hangs_seconds: The loop is considered hung if it is unresponsive for this long.
    """
    loop = asyncio.get_running_loop()
    threading.Thread(
        target=_watch, args=(descriptor, loop, stop, hangs_seconds), name="lifeline", daemon=True
    ).start()


def _watch(
    descriptor: int, loop: asyncio.AbstractEventLoop, stop: Callable[[], None], seconds: float
) -> None:
    # On Windows, a blocking read of stdin would also block the loading of libraries.
    while not system.is_pipe_readable(descriptor, _WAIT_SECONDS) or os.read(descriptor, 4096):
        pass
    callback = stop
    while _runs_in_time(loop, callback, seconds):
        callback = _noop
        time.sleep(_PROBE_SECONDS)
    os._exit(_EXIT_CODE)


def _runs_in_time(
    loop: asyncio.AbstractEventLoop, callback: Callable[[], None], seconds: float
) -> bool:
    """Return whether the loop runs a callback in time. A closed loop counts as a timeout."""
    done = threading.Event()

    def run() -> None:
        callback()
        done.set()

    try:
        loop.call_soon_threadsafe(run)
    except RuntimeError:
        time.sleep(seconds)
        return False
    return done.wait(seconds)


def _noop() -> None:
    """A no-op callback that probes whether the loop is responsive."""
