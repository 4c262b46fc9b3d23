"""Pause points yield to the event loop exactly where every caller tolerates it."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import partial
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import (
    BYTES_PER_STEP,
    CHECK,
    PAUSE_STEPS,
    LargeDocuments,
    hosted,
    pace,
    pace_bytes,
    paced,
    pausable,
    uninterrupted,
)
from psdb_base.scheduling.scheduler import Scheduler


@pausable
def add_up(pauses: int) -> int:
    return sum(paced(range(pauses * PAUSE_STEPS + 2048 * pauses)))


@pausable
async def tolerant(work: Callable[[], Any]) -> Any:
    return work()


@pausable
def three_pauses() -> int:
    return add_up(3)


def unmarked() -> int:
    return add_up(3)


def pauses_of(work: Coroutine[Any, Any, Any]) -> int:
    """Return how many turns of the scheduler the work needed."""

    async def main() -> int:
        turns: list[None] = []
        Scheduler.current().after_turn = partial(turns.append, None)
        await work
        await asyncio.sleep(0)
        return len(turns)

    return asyncio.run(main())


def test_a_loop_pauses_after_a_count_of_steps() -> None:
    assert pauses_of(hosted(tolerant(three_pauses))) == 3
    assert asyncio.run(hosted(tolerant(three_pauses))) == three_pauses()


def test_nothing_pauses_outside_a_hosted_coroutine() -> None:
    assert pauses_of(tolerant(three_pauses)) == 0


def test_one_unmarked_function_prevents_the_pause() -> None:
    async def intolerant() -> int:
        return three_pauses()

    assert pauses_of(hosted(tolerant(unmarked))) == 0
    assert pauses_of(hosted(intolerant())) == 0


def test_an_uninterrupted_call_does_not_pause() -> None:
    assert pauses_of(hosted(tolerant(partial(uninterrupted, three_pauses)))) == 0


def test_an_awaiting_coroutine_needs_no_mark() -> None:
    async def outer() -> None:
        await tolerant(three_pauses)
        await hosted(tolerant(three_pauses))

    assert pauses_of(hosted(outer())) == 6


def test_a_function_that_drives_a_coroutine_prevents_the_pause() -> None:
    def drive() -> None:
        with pytest.raises(StopIteration):
            hosted(tolerant(three_pauses)).send(None)

    assert pauses_of(hosted(tolerant(drive))) == 0


def test_earlier_requests_do_not_move_a_pause() -> None:
    @pausable
    async def almost() -> None:
        pace(PAUSE_STEPS - 1)

    assert [pauses_of(hosted(almost())) for _ in range(2)] == [0, 0]


def test_a_large_document_is_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    @pausable
    async def decode() -> None:
        pace_bytes(PAUSE_STEPS * BYTES_PER_STEP)

    monkeypatch.setattr(LargeDocuments, "seen", False)
    assert pauses_of(hosted(decode())) == 1
    assert LargeDocuments.seen


def test_the_operation_is_checked_after_a_pause() -> None:
    def check(steps: int) -> None:
        raise MongoError(11601, f"after {steps} steps")

    async def main() -> None:
        CHECK.set(check)
        await hosted(tolerant(unmarked))
        with pytest.raises(MongoError, match="after 0 steps"):
            await hosted(tolerant(three_pauses))

    asyncio.run(main())


def test_cancellation_unwinds_the_paused_functions() -> None:
    unwound = []

    @pausable
    def work() -> None:
        try:
            add_up(3)
        finally:
            unwound.append(True)

    async def main() -> None:
        task = asyncio.create_task(hosted(tolerant(work)))
        await asyncio.sleep(0)
        assert not unwound
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert unwound

    asyncio.run(main())


def test_interleaved_requests_keep_their_contexts() -> None:
    name: ContextVar[int] = ContextVar("name")

    @pausable
    async def request(number: int) -> int:
        name.set(number)
        add_up(number)
        await asyncio.sleep(0)
        return name.get()

    async def task(number: int) -> tuple[int, int]:
        return await hosted(request(number)), name.get()

    async def main() -> list[tuple[int, int]]:
        return await asyncio.gather(*map(task, (2, 1, 0)))

    assert asyncio.run(main()) == [(2, 2), (1, 1), (0, 0)]


def test_an_idle_greenlet_retains_no_result() -> None:
    class Reply:
        pass

    async def main() -> None:
        reply = weakref.ref(await hosted(tolerant(Reply)))
        assert reply() is None

    asyncio.run(main())
