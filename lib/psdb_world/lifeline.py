"""A supervised process ends with its supervisor, also when its event loop hangs.

The supervisor holds the other end of a pipe, which closes when it is gone, however that came
about. A thread waits for that and asks the loop to stop. A loop that stops in order may take its
time; one that gives no sign of life any more is not waited for: the journal has what counts.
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
    """Have the running loop call `stop` when a pipe closes; end the process if it does not.

    Args:
        descriptor: The pipe's reading end; nothing is ever written there.
        stop: Makes the process stop.
        hangs_seconds: A loop that gives no sign of life for so long hangs.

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
    """Tell whether the loop does something in time; one that is closed has nothing left to do."""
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
    """Show that the loop goes on."""
