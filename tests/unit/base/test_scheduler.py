"""The scheduler's policy, with slices that a clock ends. The test's own work advances the clock."""

from __future__ import annotations

import asyncio
import weakref
from collections import Counter
from contextlib import nullcontext

import pytest

from psdb_base.scheduling import scheduler
from psdb_base.scheduling.pausing import (
    CHECK,
    HELD_BYTES_MIN,
    PAUSE_STEPS,
    hold,
    hosted,
    in_background,
    pace,
    pausable,
    yield_point,
)
from psdb_base.scheduling.scheduler import SLICE_SECONDS, awaited
from psdb_query.stages.batch_sizes import BatchSizer
from psdb_world import collector

UNIT = SLICE_SECONDS / 8


class Machine:
    """Runs endless long work of several kinds, and records who has used the time."""

    def __init__(self):
        self.now, self.used, self.tasks = 1.0, Counter(), []

    def spend(self, name, seconds=UNIT):
        self.now += seconds
        self.used[name] += seconds
        return True

    @pausable
    async def paced(self, name, steps=256):
        while self.spend(name):
            pace(steps)

    async def yielding(self, name):
        while self.spend(name):
            await yield_point()

    def start(self, work):
        self.tasks.append(asyncio.ensure_future(work))

    async def run_for(self, seconds, each_iteration=int):
        end = self.now + seconds
        self.used.clear()
        while self.now < end:
            each_iteration()
            await asyncio.sleep(0)


@pytest.fixture
def run(monkeypatch):
    monkeypatch.setattr(scheduler.running, "clock", scheduler.running.clock)
    monkeypatch.setattr(scheduler.running, "end", 0.0)

    async def main(script, iteration_seconds):
        machine = Machine()

        def iterate():
            machine.spend("loop", iteration_seconds)
            asyncio.get_running_loop().call_soon(iterate)

        if iteration_seconds:
            iterate()
        await scheduler.use_clock(lambda: machine.now)
        await script(machine)

    return lambda script, iteration_seconds=0: asyncio.run(main(script, iteration_seconds))


def test_long_work_of_every_kind_gets_equal_time_however_it_counts(run):
    async def script(machine):
        machine.start(hosted(machine.paced("too few")))
        machine.start(hosted(machine.paced("too many", PAUSE_STEPS)))
        machine.start(machine.yielding("task"))
        in_background(lambda: machine.spend("callback"))
        await machine.run_for(0.02)
        await machine.run_for(1)
        assert list(machine.used.values()) == pytest.approx([0.25] * 4, rel=0.05)

    run(script)


def test_finished_background_work_is_freed_without_a_collection(run):
    async def script(machine):
        def work():
            return machine.spend("callback") and machine.used["callback"] < 3 * SLICE_SECONDS

        reference = weakref.ref(work)
        in_background(work)
        del work
        machine.start(machine.yielding("task"))
        await machine.run_for(20 * SLICE_SECONDS)
        assert reference() is None

    with collector.paused():
        run(script)


@pytest.mark.parametrize("cancelled", [0, 3, 15])
def test_few_allocating_loops_continue_at_a_time_and_all_get_their_turn(run, cancelled):
    async def script(machine):
        inside, counts = set(), []

        @pausable
        async def batches(name):
            CHECK.set(lambda _steps: None)
            while True:
                try:
                    hold(HELD_BYTES_MIN)
                    inside.add(name)
                    for _stage in range(2):
                        for _ in range(15):
                            machine.spend(name)
                            pace(256, may_stop=True)
                            counts.append(len(inside))
                        await yield_point(holds_batch=True)
                finally:
                    inside.discard(name)
                await yield_point(1)

        for name in range(30):
            machine.start(hosted(batches(name)))
        await machine.run_for(100 * SLICE_SECONDS)
        for task in machine.tasks[::2][:cancelled]:
            task.cancel()
        await machine.run_for(600 * SLICE_SECONDS)
        assert max(counts) == 8
        others = set(range(30)) - set(range(0, 2 * cancelled, 2))
        assert min(machine.used[name] for name in others) > 10 * SLICE_SECONDS

    run(script)


def test_a_loop_that_holds_little_needs_no_permit(run):
    async def script(machine):
        @pausable
        async def loop(name, size):
            CHECK.set(lambda _steps: None)
            hold(size)
            while True:
                machine.spend(name)
                pace(256, may_stop=True)

        for name in range(9):
            machine.start(hosted(loop(name, HELD_BYTES_MIN)))
        machine.start(hosted(loop("small", HELD_BYTES_MIN - 1)))
        await machine.run_for(200 * SLICE_SECONDS)
        assert not machine.used[8]
        assert machine.used["small"] > 10 * SLICE_SECONDS

    run(script)


def test_large_batches_wait_neither_for_endless_loops_nor_for_whole_requests(run):
    async def script(machine):
        @pausable
        async def loop():
            CHECK.set(lambda _steps: None)
            hold(HELD_BYTES_MIN)
            while True:
                machine.spend("loop")
                pace(256, may_stop=True)

        @pausable
        async def stage_after_a_sort(name):
            sizer = BatchSizer()
            sizer.adapt(1, HELD_BYTES_MIN)
            while True:
                for _ in sizer.split([{}] * 10):
                    machine.spend(name)
                    await yield_point(holds_batch=True)

        for _ in range(8):
            machine.start(hosted(loop()))
        for name in range(12):
            machine.start(hosted(stage_after_a_sort(name)))
        await machine.run_for(200 * SLICE_SECONDS)
        assert all(machine.used[name] for name in range(12))

    run(script)


@pytest.mark.parametrize("count", [1, 20])
def test_the_steps_of_a_short_request_do_not_each_wait_for_a_slice(run, count):
    async def script(machine):
        for _ in range(count):
            machine.start(hosted(machine.paced("long")))
        await machine.run_for(0.1)
        machine.used.clear()
        for _ in range(15):
            machine.spend("short", 0.000_05)
            await asyncio.sleep(0)
        assert machine.used["long"] <= SLICE_SECONDS + UNIT

    run(script)


@pytest.mark.parametrize("iteration_seconds", [0.000_05, 0.001, 0.03])
def test_long_work_keeps_its_share_under_a_flood(run, iteration_seconds):
    async def script(machine):
        machine.start(hosted(machine.paced("long")))
        await machine.run_for(2, lambda: machine.spend("short", iteration_seconds))
        assert 0.22 < machine.used["long"] / machine.used.total() < 0.4

    run(script)


def test_a_machine_whose_empty_iterations_are_slow_counts_as_idle(run):
    async def script(machine):
        machine.start(hosted(machine.paced("long")))
        await machine.run_for(1)
        assert machine.used["long"] > 0.85

    run(script, iteration_seconds=2 * scheduler.IDLE_SECONDS)


def test_steps_that_may_pause_are_not_reported_as_a_stall_while_time_is_left(run):
    @pausable
    async def large_step():
        pace(1000 * PAUSE_STEPS, may_stop=True)

    async def script(_machine):
        CHECK.set((reported := []).append)
        await hosted(large_step())
        assert reported == [PAUSE_STEPS, 0]

    run(script)


def test_awaited_work_overtakes_the_rest_without_starving_it(run):
    async def script(machine):
        waiters = []

        async def work(name):
            with awaited(lambda: waiters) if name == "holder" else nullcontext():
                await hosted(machine.paced(name))

        for name in (*"abcd", "holder"):
            machine.start(work(name))
        await machine.run_for(1)
        assert machine.used["holder"] == pytest.approx(0.2, rel=0.05)
        waiters.append("a writer")
        await machine.run_for(1)
        assert machine.used.pop("holder") == pytest.approx(0.75, rel=0.05)
        assert list(machine.used.values()) == pytest.approx([0.0625] * 4, rel=0.1)

    run(script)


def test_a_task_loses_its_precedence_with_the_block_that_started_it(run):
    async def script(machine):
        machine.start(machine.yielding("other"))
        with awaited():
            machine.start(machine.yielding("child"))
        await machine.run_for(1)
        assert machine.used["child"] == pytest.approx(0.5, rel=0.05)

    run(script)


def test_canceled_work_leaves_the_queue(run):
    async def script(machine):
        for name in "abc":
            machine.start(hosted(machine.paced(name)))
        await machine.run_for(0.1)
        for task in machine.tasks[:2]:
            task.cancel()
        await machine.run_for(0.1)
        await machine.run_for(0.1)
        assert [task.cancelled() for task in machine.tasks] == [True, True, False]
        assert list(machine.used) == ["c"]

    run(script)
