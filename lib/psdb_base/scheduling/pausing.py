"""The two ways in which long work yields to the event loop (decision 0023).

Work runs in slices. A request begins its first one at once, and waits for a turn of the `scheduler`
before each further one. A coroutine offers to end its slice by awaiting `yield_point`. Synchronous
code calls `pace`: the query language and the codecs are ordinary functions, yet one call on a large
document can take seconds. A request therefore runs in a greenlet (`hosted`), which `pace` can
suspend.

Both calls count steps. In a server process the clock ends a slice, so a wrong count does little
harm. Elsewhere a slice has `PAUSE_STEPS`, so that the simulator can replay it.

A pause is an implicit `await`, so it happens only if every function on the stack tolerates one:

- a function of a pure package or module, which reads no state that another request can change;
- a function marked `@pausable`;
- a coroutine that is awaiting another coroutine.

Anywhere else, such as inside a write unit, a pause point does nothing. Like an `await`, a pause can
end with a cancellation, or with the error of an operation that was killed or ran out of time.
"""

from __future__ import annotations

import asyncio
import sys
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import Context, ContextVar
from itertools import chain, islice
from operator import length_hint
from typing import Any, Final, cast

from greenlet import getcurrent, greenlet

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.scheduler import SLICE_SECONDS, Permits, Scheduler, Turn, running

CHECK: Final[ContextVar[Callable[[int], None] | None]] = ContextVar("CHECK", default=None)
"""Raises if the running operation must stop. It receives a count of steps, or 0 after a pause."""
PAUSE_STEPS: Final = 20_000
"""The steps of a slice that no clock ends. A step is about a microsecond of work."""
BYTES_PER_STEP: Final = 32
"""The bytes that a BSON or JSON library call processes in one step."""
LARGE_BYTES: Final = 256 * 1024
"""A document of this size takes a noticeable time to decode, validate or serialize."""
LONG_SCAN_BYTES: Final = 16 * 1024
"""A scan yields after a number of documents, which is too late if they have this size."""
HELD_BYTES_MIN: Final = 1024 * 1024
"""Work that holds less needs no permit. Filling this much takes about a slice."""
CHUNK: Final = 1024

_PURE_PACKAGES: Final = ("psdb_base.", "psdb_query.")
_AWAITS: Final = 0x80 | 0x100 | 0x200
"""The code flags of coroutines, generator-based coroutines and asynchronous generators."""
_CALLS_PER_COUNT: Final = 32
_CLOCK_STEPS: Final = 256
"""`pace` reads the clock once in this many steps."""
_CHECK_SECONDS: Final = 0.05
_pausable: Final[set[types.CodeType]] = set()
_pure_modules: Final[set[str]] = set()


class TooLongError(Exception):
    """Ends work that its caller would rather abandon than wait for. It never reaches a client."""


class LargeDocuments:
    """How this process treats large documents.

    Attributes:
        seen: It has handled one, so that any request may be long.
        building: Surrounds the decoding of very many containers.
    """

    seen = False
    building: Callable[[], AbstractContextManager[None]] = nullcontext


class Pause:
    """The state of pausing.

    Attributes:
        is_overdue: The running request has missed a pause, so its next yield point should yield.
        count: The pauses so far. If a call leaves it unchanged, no other request ran meanwhile.
        submit: Runs a function on a named thread, for `off_loop`. Only a server process has one.
    """

    submit: Callable[[str, Callable[[], Any]], Awaitable[Any]] | None = None
    is_overdue = False
    count = 0


def pausable[F: Callable[..., Any]](function: F) -> F:
    """Declare that other requests may run during any call that a function makes. Costs nothing."""
    codes = [function.__code__]
    for code in codes:  # including its comprehensions and inner functions
        codes += [constant for constant in code.co_consts if type(constant) is types.CodeType]
    _pausable.update(codes)
    return function


def declare_pure(module: str) -> None:
    """Declare that a module outside the pure packages is `pausable` throughout."""
    _pure_modules.add(module)


def pace(steps: int, *, may_stop: bool = False) -> None:
    """Count steps of work, and pause at the end of a slice if the callers allow it.

    With `may_stop`, an interruption is raised even where no pause is possible. That is for loops
    whose length a client's expression decides.
    """
    total = running.steps = running.steps + steps
    if total < PAUSE_STEPS and (total % _CLOCK_STEPS >= steps or not running.end):
        return
    runner, frame = getcurrent(), sys._getframe(1)  # noqa: SLF001
    head_start = PAUSE_STEPS * 7 // 8  # after a missed pause, the next attempt follows soon
    taken = max(1, total - head_start * Pause.is_overdue)
    # The check would count such steps as a stall unless they are followed by a pause.
    if type(runner) is _Runner and (_is_over() or (may_stop and total >= PAUSE_STEPS)):
        if may_pause(frame):
            if may_stop and (check := CHECK.get()) is not None:
                check(min(total, PAUSE_STEPS))
            _pause(runner, Scheduler.current().enqueue())
            return
        Pause.is_overdue = True
    if total < PAUSE_STEPS:
        return
    running.steps = head_start if Pause.is_overdue and type(runner) is _Runner else 0
    if may_pause(frame, up_to=within_slice):
        raise TooLongError
    if may_stop and (check := CHECK.get()) is not None:
        check(taken)


def hold(size_bytes: int, *, is_batch: bool = False) -> None:
    """Declare that the caller is about to keep this much memory while it pauses.

    Much memory needs a permit of the scheduler. The request keeps that until it waits, or reaches a
    yield point between two batches of its input. Where no pause is possible, none is needed.
    """
    if size_bytes >= HELD_BYTES_MIN and type(runner := getcurrent()) is _Runner:
        granted = runner.request_permit(is_batch=is_batch)
        if not granted.done() and may_pause(sys._getframe()):  # noqa: SLF001
            while not granted.done():
                _pause(runner, granted)


def has_permit() -> bool:
    return type(runner := getcurrent()) is _Runner and runner.permit is not None


def release_permit() -> None:
    """Declare that the caller no longer keeps the memory of which it has told `hold`."""
    if has_permit():
        getcurrent().release_permit()


def _is_over() -> bool:
    return running.clock() >= running.end if running.end else running.steps >= PAUSE_STEPS


def _pause(runner: _Runner, until: asyncio.Future[Any]) -> None:
    Pause.count += 1
    runner.switch_back(until)
    if (check := CHECK.get()) is not None:
        check(0)


def _is_slice_over(steps: int) -> bool:
    """Count steps of work, and return whether the caller must now yield by its own means."""
    running.steps += steps
    if not (Pause.is_overdue or _is_over()):
        if running.steps >= PAUSE_STEPS:  # the count runs ahead of the clock
            running.steps = 0
        return False
    running.steps = 0
    return True


async def yield_point(documents: int | None = None, *, holds_batch: bool = False) -> bool:
    """Count the steps of handling some documents, and return whether that made the caller yield.

    Without a count, the caller has done a whole slice of steps. With `holds_batch`, it has the
    results of an earlier stage, so the request keeps its permit; see `hold`.
    """
    if not holds_batch:
        release_permit()
    if not _is_slice_over(PAUSE_STEPS if documents is None else _steps_of(documents)):
        return False
    if has_permit():  # an `await` would end the step, and the permit with it
        _pause(getcurrent(), Scheduler.current().enqueue())
    else:
        await next_turn()
    return True


async def next_turn() -> None:
    """End the slice, however little of it was used."""
    await Scheduler.current().enqueue()
    running.steps = 0


def count_work(documents: int, size: int) -> None:
    """Count documents and bytes toward the next yield point, if the operation reaches another.

    A loop does not yield after its last part, but its caller may run the next loop at once.
    """
    running.steps += _steps_of(documents) + size // BYTES_PER_STEP


def _steps_of(documents: int) -> int:
    return -(-documents * PAUSE_STEPS // YIELD_DOCUMENTS)


def in_background(
    work: Callable[[], object], context: Context | None = None, *, is_awaited: bool = False
) -> None:
    """Call a function as long work, until it returns false. Each call is a whole slice of steps."""

    # A closure that named itself would be a cycle, and keep `work` alive until a collection.
    def next_slice(_turn: object) -> None:
        running.steps = 0
        while work():
            if _is_slice_over(PAUSE_STEPS):
                in_background(work, is_awaited=is_awaited)
                return

    turn = Scheduler.current().enqueue(is_awaited=is_awaited)
    turn.add_done_callback(next_slice, context=context)


def within_slice[T](work: Callable[..., T], *arguments: Any) -> T:
    """Call a pausable function where no pause is possible. It raises TooLongError instead."""
    if type(getcurrent()) is not _Runner:
        running.steps = 0  # the fast path begins a slice of its own
    return work(*arguments)


@contextmanager
def repetition(number: int) -> Iterator[None]:
    """Give a longer slice to work that is repeated because its input has changed during a pause.

    If every attempt paused, other requests could change the input every time. The first repetition
    gets `PAUSE_STEPS`, whatever the clock says, and each further one four times as many.
    """
    end, running.end, count, Pause.is_overdue = running.end, 0.0, Pause.count, False
    running.steps = PAUSE_STEPS - (PAUSE_STEPS << 2 * (number - 1))
    try:
        yield
    finally:
        if Pause.count == count:  # a pause has begun another slice
            running.end, running.steps = end, max(0, running.steps)


def off_loop[T](thread: str, work: Callable[[], T]) -> Callable[[], T] | None:
    """Pause while a thread runs one long call that releases or shares the interpreter lock.

    Return a function that gives the call's result or raises its error, or None if the callers allow
    no pause or there is no thread. This is not a general way to yield: it is reserved for regular
    expressions, the hash of a large log entry and the import of NumPy, which cannot be divided.
    Each names its own thread, so that replication does not wait behind the searches of clients.
    """
    runner, submit = getcurrent(), Pause.submit
    if submit is None or type(runner) is not _Runner or not may_pause(sys._getframe()):  # noqa: SLF001
        return None
    future = asyncio.ensure_future(submit(thread, work))
    try:
        while not future.done():
            _pause(runner, future)
    finally:
        future.cancel()
    return future.result


def raise_if_interrupted() -> None:
    """Raise if the operation must stop. Call it before ignoring an error that a pause may raise."""
    check = CHECK.get()
    if check is not None:
        check(1)


def pace_bytes(size: int) -> None:
    """Count a library call on one large document."""
    LargeDocuments.seen = True
    pace(size // BYTES_PER_STEP)


def paced[T](items: Iterable[T], steps: int = 1) -> Iterable[T]:
    """Iterate over items, counting `steps` for each. An iterator is read ahead in chunks."""
    size = length_hint(items, CHUNK + 1) * steps
    if size <= CHUNK:
        if size > CHUNK // 32:
            pace(size)
        return items
    return chain.from_iterable(chunks(items, steps))


def chunks[T](items: Iterable[T], steps: int = 1) -> Iterator[list[T]]:
    """Yield the items in short lists, counting `steps` for each item."""
    rest, size = iter(items), max(1, CHUNK // steps)
    while chunk := list(islice(rest, size)):
        pace(len(chunk) * steps)
        yield chunk


def with_pause_points[F: Callable[..., Any]](functions: list[F]) -> list[F]:
    """Return equivalent functions, for a loop that calls each in turn and counts nothing itself."""
    functions = list(functions)
    for at in range(_CALLS_PER_COUNT, len(functions), _CALLS_PER_COUNT):
        functions[at] = counting(functions[at], _CALLS_PER_COUNT)
    return functions


def counting[F: Callable[..., Any]](function: F, steps: int) -> F:
    """Return a function that counts `steps` before each call."""

    def counted(*arguments: Any) -> Any:
        pace(steps)
        return function(*arguments)

    return cast("F", counted)


def uninterrupted[T](function: Callable[[], T]) -> T:
    """Call a function that works for several operations: it neither pauses nor sees a deadline."""
    token = CHECK.set(None)
    try:
        return function()
    finally:
        CHECK.reset(token)


def may_pause(frame: types.FrameType | None, up_to: Callable[..., Any] | None = None) -> bool:
    """Return whether all functions from `frame` up to the hosted coroutine tolerate a pause."""
    callee_awaits, end = False, (up_to or _Runner.run).__code__
    while frame is not None and frame.f_code is not end:
        code = frame.f_code
        awaits = bool(code.co_flags & _AWAITS)
        if code is uninterrupted.__code__ or not (
            (awaits and callee_awaits)
            or code in _pausable
            or _is_pure(frame.f_globals.get("__name__", ""))
        ):
            return False
        callee_awaits, frame = awaits, frame.f_back
    return frame is not None


def _is_pure(module: str) -> bool:
    if module in _pure_modules:
        return True
    return module.startswith(_PURE_PACKAGES)


class _Runner(greenlet):  # type: ignore[misc]
    """A greenlet that runs one step of a coroutine at a time. It is reused, as creation is slow.

    Attributes:
        idle: The unused runners of this thread.
        permit: That which the running step has requested, and its source.
    """

    idle: list[_Runner]
    permit: tuple[Permits, asyncio.Future[None]] | None = None

    def run(self, *_: Any) -> None:
        outcome: list[Any] = []  # emptied by the receiver, so that an idle runner retains nothing
        while True:
            resume, argument = self.switch_back(outcome)
            try:
                outcome += (resume(argument), None)
            except BaseException as error:  # noqa: BLE001 -- raised again by `_host`
                outcome += (None, error)
            del resume, argument
            if self.permit:
                self.release_permit()

    def request_permit(self, *, is_batch: bool) -> asyncio.Future[None]:
        if self.permit is None:
            scheduler = Scheduler.current()
            permits = scheduler.batch_permits if is_batch else scheduler.loop_permits
            self.permit = permits, permits.request()
        return self.permit[1]

    def release_permit(self) -> None:
        assert self.permit is not None
        (permits, permit), self.permit = self.permit, None
        permits.release(permit)

    def advance(self, message: object, steps: int, seconds: float) -> tuple[Any, float]:
        """Run until the next pause or wait. Return its reason, and the seconds left in the slice.

        Outside a turn of the scheduler, the slice has `seconds`.
        """
        is_in_turn, running.steps = bool(running.end), steps
        if not is_in_turn:
            running.begin(seconds)
        outcome = self.switch(message)
        Pause.is_overdue, seconds = False, running.end - running.clock()
        if not is_in_turn:
            running.end = 0.0
        return outcome, seconds

    def switch_back(self, value: object) -> Any:
        """Return control to `_host`; raise the exception that it delivers on resumption."""
        message = self.parent.switch(value)
        if isinstance(message, BaseException):
            try:
                raise message
            finally:
                del message  # break the cycle exception -> traceback -> frame
        return message


async def hosted[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Await a coroutine in which pause points take effect. Each step costs a few microseconds."""
    return await _host(coroutine)


async def hosted_for_all[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Like `hosted`, for work that belongs to no single operation and so cannot be interrupted."""
    token = CHECK.set(None)
    try:
        return await _host(coroutine)
    finally:
        with suppress(ValueError):  # an abandoned coroutine is closed in another context
            CHECK.reset(token)


@types.coroutine
def _host[T](coroutine: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    if type(getcurrent()) is _Runner:  # an in-process router calls its shard
        return cast("T", (yield from cast("Any", coroutine)))
    resume: Callable[[Any], Any] = coroutine.send
    argument: Any = None
    steps, seconds = 0, SLICE_SECONDS
    while True:
        host: Any = getcurrent()
        try:
            runner = host.idle.pop()
        except AttributeError, IndexError:
            runner = _new_runner(host)
        runner.parent, runner.gr_context = host, host.gr_context
        # A slice continues after a wait, so that pauses do not depend on other requests.
        outcome, seconds = runner.advance((resume, argument), steps, seconds)
        while type(outcome) is not list:
            argument = None
            try:
                yield from (outcome if type(outcome) is Turn else _briefly(outcome)).__await__()
            except BaseException as error:  # noqa: BLE001 -- raised at the pause point
                argument = error
            runner.parent = getcurrent()
            outcome, seconds = runner.advance(argument, 0, seconds)
        runner.gr_context = argument = None
        steps = running.steps
        runner.idle.append(runner)
        if outcome[1] is not None:
            if type(outcome[1]) is StopIteration:
                result: T = outcome.pop().value
                outcome.clear()
                return result
            del outcome[0]
            raise outcome.pop()
        del outcome[1]
        try:
            resume, argument = coroutine.send, (yield outcome.pop())
        except BaseException as error:  # noqa: BLE001 -- raised in the coroutine
            resume, argument = coroutine.throw, error


async def _briefly(future: asyncio.Future[Any]) -> None:
    """Wait for a future, but only until it is time to check for an interruption."""
    woken = asyncio.Event()
    future.add_done_callback(wake := lambda _: woken.set())
    timer = future.get_loop().call_later(_CHECK_SECONDS, woken.set)
    try:
        await woken.wait()
    finally:
        timer.cancel()
        future.remove_done_callback(wake)


def _new_runner(host: Any) -> _Runner:
    runner = _Runner()
    runner.idle = vars(host).setdefault("idle", [])
    runner.switch()
    return runner
