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

_HANGS_SECONDS: Final = 15.0
_LOOK_SECONDS: Final = 0.5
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
    while os.read(descriptor, 4096):
        pass
    ask = stop
    while _does(loop, ask, seconds):
        ask = _nothing
        time.sleep(_LOOK_SECONDS)
    os._exit(_EXIT_CODE)


def _does(loop: asyncio.AbstractEventLoop, what: Callable[[], None], seconds: float) -> bool:
    """Return whether the loop runs a callback in time. A closed loop counts as a timeout."""
    done = threading.Event()

    def do() -> None:
        what()
        done.set()

    try:
        loop.call_soon_threadsafe(do)
    except RuntimeError:
        time.sleep(seconds)
        return False
    return done.wait(seconds)


def _nothing() -> None:
    """A no-op callback that probes whether the loop is responsive."""
