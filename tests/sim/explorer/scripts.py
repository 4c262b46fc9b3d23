"""JavaScript for simulated servers, which have no threads, so that `mapReduce` can run."""

from __future__ import annotations

import os
from functools import cache
from itertools import count

from psdb_world.javascript import Slot


class InlineScripts:
    """A `ScriptHost` and its only `ScriptSlot`. A call takes no virtual time."""

    def __init__(self):
        self._sessions = count(1)

    def session(self):
        return next(self._sessions)

    async def acquire(self):
        return self

    def here(self):
        return self

    def release(self, slot):
        pass

    async def submit(self, work):
        return work()

    def call(self, *arguments):
        return _worker(os.getpid()).call(*arguments)

    def kill(self):
        """No script is running while the server's own code does."""


@cache
def _worker(pid):
    """Return the worker of this process, which must not share the pipes of its parent's."""
    return Slot(pid)
