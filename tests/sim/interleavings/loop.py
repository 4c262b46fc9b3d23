"""An event loop that sometimes delays a task at a point where it yields."""

from __future__ import annotations

import asyncio
import random

from sim.loop import SimLoop


def heavy_tailed(rng, seconds):
    """Return a duration that is usually below `seconds`, and sometimes ten or thirty times it."""
    return rng.random() * seconds * rng.choice([1, 1, 1, 1, 3, 10, 30])


class DelayingLoop(SimLoop):
    """Without delays, few requests would fit between two steps of an operation.

    Attributes:
        delayed_share: The share of yields after which the task does not resume at once.
        delay_seconds: The typical length of such a delay.
    """

    def __init__(self, seed, **options):
        super().__init__(seed, **options)
        self.delayed_share = self.delay_seconds = 0.0
        self._delays = random.Random(f"delays {seed}")

    def call_soon(self, callback, *args, context=None):
        task = getattr(callback, "__self__", None)
        is_yield = type(task) is asyncio.Task and task is asyncio.current_task(self)
        if is_yield and self._delays.random() < self.delayed_share:
            delay = heavy_tailed(self._delays, self.delay_seconds)
            return self.call_later(delay, callback, *args, context=context)
        return super().call_soon(callback, *args, context=context)
