"""Detection of event-loop stalls, measured in the CPU time of the loop's thread.

A profiling timer (`ITIMER_PROF`) raises a signal after every tick, a tenth of the shortest stall.
The handler schedules a probe on the loop. The CPU time between two probes is therefore about one
tick, unless a callback has kept the loop from running the second one. While a probe is overdue,
the handler samples the interrupted code to find the cause.

Requests pay nothing for this, and the timer stands still while the process is idle, suspended or
waiting for a core. For the same reason, time that the loop spends blocked in a system call is not
counted. A reported duration exceeds the true one by about one tick at most.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from types import FrameType
from typing import Final

from psdb_world.ports import Stall

_TICKS_PER_STALL: Final = 10
_STACK_FRAMES: Final = 8


class RealStallMonitor:
    """The implementation of `psdb_world.ports.StallMonitor`. It works on the main thread only."""

    is_available: Final = hasattr(signal, "setitimer")

    def __init__(self, cpu_seconds: Callable[[], float] = time.thread_time) -> None:
        self.count = 0
        self.longest_ms = 0
        self._cpu_seconds = cpu_seconds
        self._probed = self._sampled = self._stall_seconds = self._tick_seconds = 0.0
        self._probe_is_pending = False
        self._seconds: dict[object, dict[tuple[str, ...], float]] = {}
        """The sampled time by cause and stack."""

    @contextmanager
    def watching(
        self, seconds: float, current: Callable[[], object], report: Callable[[Stall], None]
    ) -> Iterator[None]:
        self._stall_seconds, self._tick_seconds = seconds, seconds / _TICKS_PER_STALL
        loop = asyncio.get_running_loop()

        def on_tick(_signal: int, frame: FrameType | None) -> None:
            try:
                self._sample(current, frame)
                if not self._probe_is_pending:
                    loop.call_soon_threadsafe(self._probe, report, context=Context())
                    self._probe_is_pending = True
            except RecursionError:
                pass  # the interrupted code is near the recursion limit, and must not fail

        self._probed = self._sampled = self._cpu_seconds()
        previous = signal.signal(signal.SIGPROF, on_tick)
        # Restart interrupted system calls, since C libraries may not retry them.
        signal.siginterrupt(signal.SIGPROF, False)
        signal.setitimer(signal.ITIMER_PROF, self._tick_seconds, self._tick_seconds)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
            # The default action ends the process, and a last signal may still be pending.
            signal.signal(signal.SIGPROF, previous or signal.SIG_IGN)

    def _sample(self, current: Callable[[], object], frame: FrameType | None) -> None:
        """Charge the time since the last sample to the running work, if the loop is behind.

        Samples are weighted by time because one call into a C library delays the handler.
        """
        now = self._cpu_seconds()
        elapsed, self._sampled = now - self._sampled, now
        if now - self._probed > 2 * self._tick_seconds:
            stacks, stack = self._seconds.setdefault(current(), {}), _stack_of(frame)
            stacks[stack] = stacks.get(stack, 0.0) + elapsed

    def _probe(self, report: Callable[[Stall], None]) -> None:
        now = self._cpu_seconds()
        elapsed, self._probed = now - self._probed, now
        seconds, self._seconds = self._seconds, {}
        self._probe_is_pending = False
        if elapsed > self._stall_seconds:
            cpu_ms = round(elapsed * 1000)
            self.count += 1
            self.longest_ms = max(self.longest_ms, cpu_ms)
            cause = max(seconds, key=lambda each: sum(seconds[each].values()), default=None)
            report(Stall(cpu_ms, cause, _costliest(seconds.get(cause, {}))))


def _costliest(stacks: dict[tuple[str, ...], float]) -> list[str]:
    """Return the main stack of the function with the most time. A recursive one has many stacks."""
    functions: defaultdict[tuple[str, ...], float] = defaultdict(float)
    for stack, seconds in stacks.items():
        functions[stack[:1]] += seconds
    costliest = max(stacks, key=lambda stack: (functions[stack[:1]], stacks[stack]), default=())
    return list(costliest)


def _stack_of(frame: FrameType | None) -> tuple[str, ...]:
    """Return the names of the innermost functions, innermost first."""
    names: list[str] = []
    while frame is not None and len(names) < _STACK_FRAMES:
        names.append(f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}")
        frame = frame.f_back
    return tuple(names)
