"""Scripts that are ended while their process does not hear of it yet."""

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
from psdb_server.dispatch.operations import Operation
from psdb_server.execution.scripting import Scripts
from psdb_world.javascript import RealScripts, Slot
from psdb_world.real import RealClock


class Stubborn(Slot):
    """Its work ends only when it is killed the second time, as when a process starts slowly."""

    kills = 0

    def kill(self) -> None:
        """Count."""
        self.kills += 1


class Held:
    """What work refers to."""


def work_on(slot: Stubborn, held: Held) -> Callable[[], None]:
    """Return work that ends when it is killed the second time."""

    def work() -> None:
        while slot.kills < 2:
            time.sleep(0.001)
        raise MongoError(1, f"ended while it had {held}")

    return work


def test_work_that_ends_late_leaves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither error, frame nor future keeps what it worked on until the collector comes."""
    slots = RealScripts(1)
    slot = Stubborn(0)
    monkeypatch.setattr(slots, "_new_slot", lambda: slot)

    async def fail() -> weakref.ref[Held]:
        held = Held()
        op = Operation(1, RealClock(), None, "find", "db")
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


def test_work_is_ended_when_whoever_waits_for_that_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its slot serves others when it has ended, not before."""
    slots = RealScripts(1)
    slot = Stubborn(0)
    monkeypatch.setattr(slots, "_new_slot", lambda: slot)

    async def leave() -> None:
        op = Operation(1, RealClock(), None, "find", "db")
        running = asyncio.create_task(Scripts(lambda: slots).run(op, work_on(slot, Held())))
        while not op.away:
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
