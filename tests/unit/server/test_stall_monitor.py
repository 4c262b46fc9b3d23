"""The stall monitor, driven by a fake CPU clock and explicit signals."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Iterator

import pytest

from psdb_world.ports import Stall
from psdb_world.supervision.stalls import RealStallMonitor

TICK_SECONDS = 0.025
Ticks = list[tuple[str, float]]


@pytest.fixture(autouse=True)
def _without_the_timer(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(signal, "setitimer", lambda *_: None)
    previous = signal.getsignal(signal.SIGPROF)
    yield
    signal.signal(signal.SIGPROF, previous)


def watch(*callbacks: Ticks) -> tuple[list[Stall], RealStallMonitor]:
    """Run loop callbacks, each given as the running work and CPU seconds of its ticks."""
    now, running = 0.0, ""
    monitor = RealStallMonitor(lambda: now)
    stalls: list[Stall] = []

    async def run() -> None:
        nonlocal now, running
        with monitor.watching(0.25, lambda: running, stalls.append):
            for ticks in callbacks:
                for name, seconds in ticks:
                    now, running = now + seconds, name
                    signal.raise_signal(signal.SIGPROF)
                await asyncio.sleep(0)

    asyncio.run(run())
    return stalls, monitor


def test_work_that_yields_is_not_a_stall() -> None:
    stalls, monitor = watch(*[[("scan", TICK_SECONDS)] * 9] * 20)
    assert (stalls, monitor.count, monitor.longest_ms) == ([], 0, 0)


def test_each_stall_is_reported_once_and_the_longest_is_kept() -> None:
    stalls, monitor = watch([("first", TICK_SECONDS)] * 40, [("second", TICK_SECONDS)] * 12)
    assert [(stall.cause, stall.cpu_ms) for stall in stalls] == [("first", 1000), ("second", 300)]
    assert (monitor.count, monitor.longest_ms) == (2, 1000)
    assert stalls[0].stack[0].endswith("watch.<locals>.run")


def test_the_cause_is_the_work_with_the_most_time() -> None:
    short = [("short", TICK_SECONDS)] * 4
    stalls, _ = watch([*short, ("library call", 0.5), *short])
    assert [(stall.cause, stall.cpu_ms) for stall in stalls] == [("library call", 700)]


def test_cpu_time_of_other_threads_is_not_a_stall() -> None:
    stalls, _ = watch([("idle", 0.0)] * 100)
    assert stalls == []


def test_the_stack_is_that_of_the_function_with_the_most_time() -> None:
    now = 0.0
    stalls: list[Stall] = []

    def spend(*ticks: float) -> None:
        nonlocal now
        for seconds in ticks:
            now += seconds
            signal.raise_signal(signal.SIGPROF)

    def recursive(depth: int) -> None:
        nonlocal now
        now += 2 * TICK_SECONDS
        signal.raise_signal(signal.SIGPROF)
        if depth:
            recursive(depth - 1)

    async def run() -> None:
        with RealStallMonitor(lambda: now).watching(0.25, lambda: "find", stalls.append):
            spend(*[TICK_SECONDS] * 4)
            recursive(5)
            spend(3 * TICK_SECONDS)
            await asyncio.sleep(0)

    asyncio.run(run())
    assert [stall.stack[0].rpartition(".")[2] for stall in stalls] == ["recursive"]
