"""The scheduler, which divides the time of an event loop between short and long work.

Work is short until it has used one slice (see `pausing`). Short work runs as soon as the loop finds
it ready. Long work waits in one queue, from which one entry at a time gets a turn:

1. when the loop has been idle for a few iterations. A write takes about 15 iterations, so it waits
   for one slice instead of 15, however many entries the queue has;
2. or when short work has kept the loop so busy that long work is owed a slice. A flood of short
   requests therefore slows long work, but cannot stop it.

An entry that has had its turn returns to the end of the queue, so all get equal time. Work that
others wait for (`awaited`) overtakes the rest, or they would wait for the whole queue as well.

Paused work keeps its intermediate results, so a queue of many array loops would need the sum of
their memory. Work that holds much memory therefore continues only with one of a few `Permits`.
Loops and batches have separate ones, because a batch soon ends and a loop may not.

An event loop does not expose its ready callbacks. The scheduler runs in every iteration while its
queue is not empty, and infers from the time since the previous one whether any have run.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar
from typing import Any, Final, Literal

SLICE_SECONDS: Final = 0.002
"""The length of a turn, and so the usual wait of a short request that arrives during one."""
IDLE_SECONDS: Final = 0.000_025
"""An iteration that takes less has run nothing of a request. A slow machine has its own limit."""
_IDLE_ITERATIONS: Final = 3
"""One is not enough, since a request has steps that only pass a result on."""
_SHARE: Final = 0.5
"""The seconds that long work is owed for each second of short work: a third of a busy loop."""
_OWED_SECONDS_MAX: Final = 0.02
"""The longest turn. It is reached only if an iteration of short work takes as long."""
_OVERTAKES_MAX: Final = 3
"""The consecutive turns that awaited work takes from the head of the queue."""
_PERMITS: Final = 8
"""More than one, so that a single endless loop does not hold up the others."""

_CLAIMS: Final[ContextVar[tuple[list[Callable[[], object]], ...]]] = ContextVar(
    "CLAIMS", default=()
)
"""For each `awaited` block around the running code, its condition, or nothing once it has ended."""


def _always() -> bool:
    return True


def _no_time() -> float:
    return 0.0


class Slice:
    """The state of the slice that is running.

    Attributes:
        clock: Returns the time, if slices end by it; see `use_clock`.
        end: The time at which it is over, or 0 if its steps decide.
        steps: The steps of work that it has counted.
    """

    __slots__ = ("clock", "end", "steps")

    def __init__(self) -> None:
        self.clock: Callable[[], float] = _no_time
        self.end = 0.0
        self.steps = 0

    def begin(self, seconds: float) -> None:
        if self.clock is not _no_time:
            self.end = self.clock() + seconds


running: Final = Slice()


class Turn(asyncio.Future[None]):
    """A place in the queue. It is done when its owner may run a slice."""

    claims: tuple[list[Callable[[], object]], ...]

    @property
    def is_awaited(self) -> bool:
        return any(condition() for claim in self.claims for condition in claim)


class Permits:
    """A semaphore for synchronous code, which pauses until its future is done."""

    def __init__(self) -> None:
        self._queue: list[asyncio.Future[None]] = []
        """The holders, followed by those that wait."""

    def request(self) -> asyncio.Future[None]:
        self._queue.append(permit := asyncio.Future[None]())
        self._grant()
        return permit

    def release(self, permit: asyncio.Future[None]) -> None:
        """Return a permit, or withdraw the request for it."""
        self._queue.remove(permit)
        with suppress(RuntimeError):  # an abandoned coroutine is closed after its event loop
            self._grant()

    def _grant(self) -> None:
        if self._queue and not (last := self._queue[:_PERMITS][-1]).done():
            last.set_result(None)


class Scheduler:
    """The queue of long work of one event loop, or of one simulated machine.

    Args:
        clock: Returns seconds. With one that stands still, the loop always appears idle.
        context: That of the scheduler's own callbacks, which must not retain a request's.

    Attributes:
        after_turn: Does the periodic work of the process that long work makes necessary.
        idle_seconds: The longest iteration that counts as idle.
    """

    after_turn: Callable[[], object] = staticmethod(_always)
    idle_seconds = IDLE_SECONDS

    def __init__(
        self, clock: Callable[[], float] = _no_time, context: Context | None = None
    ) -> None:
        self._clock = clock
        self._context = Context() if context is None else context
        self._queue: deque[Turn] = deque()
        self.loop_permits, self.batch_permits = Permits(), Permits()
        self._is_running = False
        self._looked_at = self._owed_seconds = 0.0
        self._idle_iterations = self._overtakes = 0

    @staticmethod
    def current() -> Scheduler:
        """Return the `scheduler` of the running loop. A loop without one gets one with no clock."""
        loop: Any = asyncio.get_running_loop()
        try:
            scheduler: Scheduler = loop.scheduler
        except AttributeError:
            scheduler = loop.scheduler = Scheduler()
        return scheduler

    def enqueue(self, *, is_awaited: bool = False) -> Turn:
        """Join the queue. `is_awaited` has the effect of an `awaited` block."""
        turn = Turn()
        turn.claims = ([_always],) if is_awaited else _CLAIMS.get()
        self._queue.append(turn)
        if not self._is_running:
            self._is_running = True
            self._soon(self._resume)
        return turn

    def _soon(self, callback: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_soon(callback, context=self._context)

    def _resume(self) -> None:
        """Begin to measure short work."""
        self._is_running = bool(self._queue)
        if self._is_running:
            self._looked_at, self._idle_iterations = self._clock(), 0
            self._soon(self._look)

    def _measure(self) -> None:
        """Account for the short work since the previous iteration."""
        now = self._clock()
        seconds, self._looked_at = now - self._looked_at, now
        if seconds < self.idle_seconds:
            self._idle_iterations += 1
        else:
            self._idle_iterations = 0
            self._owed_seconds += seconds * _SHARE

    def _look(self) -> None:
        self._measure()
        if self._idle_iterations < _IDLE_ITERATIONS and self._owed_seconds < SLICE_SECONDS:
            self._soon(self._look)
        elif (turn := self._take()) is None:
            self._resume()
        else:  # the next iteration runs these three in a row
            self._soon(self._begin_turn)
            turn.set_result(None)
            self._soon(self._end_turn)

    def _begin_turn(self) -> None:
        self._measure()
        running.begin(min(max(SLICE_SECONDS, self._owed_seconds), _OWED_SECONDS_MAX))
        self._owed_seconds = 0.0

    def _end_turn(self) -> None:
        running.end = 0.0
        self.after_turn()
        self._resume()

    def _take(self) -> Turn | None:
        """Remove the entry whose turn it is."""
        queue = self._queue
        while queue and queue[0].cancelled():
            queue.popleft()
        if self._overtakes < _OVERTAKES_MAX:
            for turn in queue:
                if turn.claims and turn.is_awaited and not turn.cancelled():
                    self._overtakes += 1
                    queue.remove(turn)
                    return turn
        self._overtakes = 0
        return queue.popleft() if queue else None


async def use_clock(clock: Callable[[], float]) -> Scheduler:
    """Let a real clock end slices and measure the running loop, which must be the only one."""
    loop: Any = asyncio.get_running_loop()
    # If no iteration counted as idle, long work would get only its share even on an idle server.
    durations = []
    for _ in range(15):
        began = clock()
        await asyncio.sleep(0)
        durations.append(clock() - began)
    scheduler = Scheduler(clock)
    scheduler.idle_seconds = max(IDLE_SECONDS, 3 * sorted(durations)[len(durations) // 2])
    running.clock, loop.scheduler = clock, scheduler
    return scheduler


class Release(asyncio.Event):
    """The event that ends a hold on something. Its holder is `awaited` while it has waiters."""

    _waiting = 0

    async def wait(self) -> Literal[True]:
        self._waiting += 1
        try:
            return await super().wait()
        finally:
            self._waiting -= 1

    def has_waiters(self) -> bool:
        return self._waiting > 0


@contextmanager
def awaited(condition: Callable[[], object] = _always) -> Iterator[None]:
    """Put the long work of a block at the head of the queue while others wait for it.

    That includes the tasks that the block starts, until it ends.
    """
    claim = [condition]
    token = _CLAIMS.set((*filter(None, _CLAIMS.get()), claim))
    try:
        yield
    finally:
        claim.clear()
        with suppress(ValueError):  # an abandoned coroutine is closed in another context
            _CLAIMS.reset(token)
