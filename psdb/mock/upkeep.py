"""One thread for the background work of all mock clients.

PyMongo would start a thread for each, and a suite can keep thousands of clients. This thread also
does the work of finalizers, which may interrupt any code and so must take no lock.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue
from time import monotonic
from typing import Any, Final

IDLE_MS: Final = 500
"""The time after which a client discards a connection, so that it holds no file descriptor."""
_INTERVAL_SECONDS: Final = IDLE_MS / 1000
_ROUNDS: Final = 3
"""A client is tended this often after its last use, which outlasts its connections."""

_work: SimpleQueue[Callable[[], object]] = SimpleQueue()
_recent: dict[int, tuple[weakref.ref[Any], int]] = {}
_lock = threading.Lock()
_owner = 0


def start() -> None:
    """Start the thread, unless this process has it."""
    global _owner  # noqa: PLW0603 -- one for each process
    with _lock:
        if _owner != os.getpid():
            _owner = os.getpid()
            threading.Thread(target=_run, name="psdb-mock", daemon=True).start()


def submit(work: Callable[[], object]) -> None:
    """Run a function on the thread. A finalizer may call this."""
    _work.put(work)


def note_use(client: Any) -> None:
    """Have a client's abandoned cursors and idle connections closed."""
    _recent[id(client)] = weakref.ref(client), _ROUNDS


def _run() -> None:
    due = 0.0
    while True:
        with suppress(Empty):
            _work.get(timeout=_INTERVAL_SECONDS)()
        # A test may freeze or move the clock.
        if not due - _INTERVAL_SECONDS < monotonic() < due:
            for key in list(_recent):
                _tend(key)
            due = monotonic() + _INTERVAL_SECONDS


def _tend(key: int) -> None:
    reference, rounds = _recent.pop(key)
    if (client := reference()) is not None:
        client._process_periodic_tasks()  # noqa: SLF001
        if rounds > 1:
            _recent.setdefault(key, (reference, rounds - 1))
        else:
            _discard_idle_connections(client)


def _discard_idle_connections(client: Any) -> None:
    """Close those that never expire, because a test had frozen or advanced the clock."""
    for server in list(client._topology._servers.values()):  # noqa: SLF001
        if server.pool.conns:
            server.pool.reset_without_pause()
