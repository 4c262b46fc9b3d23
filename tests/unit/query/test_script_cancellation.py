"""Cancellation of scripts whose worker process does not react immediately."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import time
import weakref
from collections.abc import Callable

import pytest
import uvloop

from psdb_base.errors import MongoError
from psdb_server.dispatch.operations import Operation, Operations
from psdb_server.execution.scripting import Scripts
from psdb_server.optimizations import DISABLED, Optimizations
from psdb_world import javascript
from psdb_world.installation import worker_program
from psdb_world.javascript import RealScripts, ScriptError, Slot
from psdb_world.real import RealClock


def operation() -> Operation:
    return Operations(RealClock(), Optimizations({DISABLED: ()})).show(None, "find", "db")


class Stubborn(Slot):
    """An engine whose work ends only on the second kill, like a process that starts slowly."""

    kills = 0

    def kill(self) -> None:
        self.kills += 1


class Held:
    """An object that the work references."""


def work_on(slot: Stubborn, held: Held) -> Callable[[], None]:
    """Return work that ends on the second kill."""

    def work() -> None:
        while slot.kills < 2:
            time.sleep(0.001)
        raise MongoError(1, f"ended while it had {held}")

    return work


def test_work_that_ends_late_leaves_no_reference_cycle(monkeypatch: pytest.MonkeyPatch) -> None:
    """No error, frame or future may keep the work's data alive until garbage collection."""
    slots = RealScripts(1)
    slot = Stubborn(0)
    monkeypatch.setattr(slots, "_new_slot", lambda: slot)

    async def fail() -> weakref.ref[Held]:
        held = Held()
        op = operation()
        op.limit(5)
        with contextlib.suppress(MongoError):
            await Scripts(lambda: slots).run(op, work_on(slot, held))
        return weakref.ref(held)

    gc.disable()
    try:
        kept = uvloop.run(fail())
        slot.stop(5)
        assert kept() is None
    finally:
        gc.enable()


def test_work_is_still_killed_if_the_waiter_is_canceled(monkeypatch: pytest.MonkeyPatch) -> None:
    """The slot is released only after the work has actually ended."""
    slots = RealScripts(1)
    slot = Stubborn(0)
    monkeypatch.setattr(slots, "_new_slot", lambda: slot)

    async def leave() -> None:
        op = operation()
        running = asyncio.create_task(Scripts(lambda: slots).run(op, work_on(slot, Held())))
        while not op.off_loop:
            await asyncio.sleep(0)
        running.cancel()
        while not slot.kills:
            await asyncio.sleep(0)
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        assert slot.kills == 1
        assert not slots._idle
        while not slots._idle:
            await asyncio.sleep(0.001)
        assert slot.kills == 2

    uvloop.run(leave())
    slot.stop(5)


def test_a_request_to_a_killed_process_is_not_sent_again() -> None:
    """The pipe's finalizer would flush it, and print a traceback into the server's log."""
    slot, heap_bytes = Slot(0), 1 << 26
    with worker_program(javascript._PROGRAM) as program:
        process = slot._start(program, heap_bytes)
    process.kill()
    process.wait()
    process.poll = lambda: None  # it is killed just after the call's check
    with pytest.raises(ScriptError, match="has ended"):
        slot.call(1, "{}", 10, heap_bytes)
    assert process.stdin.closed
    slot.stop(10)
