"""A measure of work that does not depend on the machine's speed or load."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from contextlib import ExitStack
from types import FrameType
from typing import Self

from psdb_world import collector

_CALLBACK = asyncio.Handle._run.__code__


def calls_of(work: Callable[[], object]) -> int:
    """Return the number of function calls, including built-in ones, that `work` makes."""
    with LoopWork() as counted:  # cProfile also counts other threads
        work()
    return counted.total


class LoopWork:
    """Counts the function calls on an asyncio event loop during a `with` block.

    Args:
        only: Count only the calls of the built-in functions with these names.

    Attributes:
        total: The number of calls.
        longest: The most calls in one callback, during which no other client is served.
    """

    def __init__(self, only: frozenset[str] | None = None) -> None:
        self._only = only
        self._stack = ExitStack()
        self.total = self.longest = self._started = 0

    def __enter__(self) -> Self:
        # A collection would run the finalizers of earlier tests' garbage, and add their calls.
        self._stack.enter_context(collector.paused())
        sys.setprofile(self._count)
        return self

    def __exit__(self, *_: object) -> None:
        sys.setprofile(None)
        self._stack.close()
        self._end_callback()

    def _count(self, frame: FrameType, event: str, argument: object) -> None:
        if event in ("call", "c_call"):
            self.total += self._only is None or getattr(argument, "__name__", "") in self._only
            if frame.f_code is _CALLBACK:
                self._end_callback()

    def _end_callback(self) -> None:
        self.longest = max(self.longest, self.total - self._started)
        self._started = self.total
