"""A short request waits for about one slice of long work for each event that it needs."""

from __future__ import annotations

import asyncio

import pytest

from psdb_base.scheduling import scheduler
from sim.deployment import Deployment
from sim.loop import SimLoop, run
from support.thresholds import shrunk

SLICE_SECONDS = 0.05
"""Far longer than a simulated message or disk write, so that a latency is a count of slices."""
SHORT_SLICES = {"psdb_base.scheduling.pausing.PAUSE_STEPS": 2000}
LONG = {
    "aggregate": 1,
    "pipeline": [
        {"$documents": [{"n": 1000}] * 500},
        {"$match": {"$expr": {"$in": [-1, {"$map": {"input": {"$range": [0, "$n"]}, "in": 1}}]}}},
    ],
    "cursor": {},
}
SHORT = {
    "read": {"find": "c", "filter": {"n": {"$gt": 0}}, "sort": {"n": 1}},
    "write": {"update": "c", "updates": [{"q": {"n": {"$gt": 0}}, "u": {"$inc": {"n": 1}}}]},
}


def slices_waited(monkeypatch, command, long_requests, seed=1):
    """Return the most slices that ran during one of several requests."""
    loop, turns = SimLoop(seed), []

    def take_time(_scheduler):
        turns.append(None)
        loop._now += SLICE_SECONDS

    async def main():
        cluster = Deployment(loop, seed, sharded=False, members=1)
        await cluster.start()
        client = cluster.client("short")
        await client.command("d", {"insert": "c", "documents": [{"n": 1}]})
        others = [cluster.client("long") for _ in range(long_requests)]
        for other in others:
            await other.command("d", {"ping": 1})
        monkeypatch.setattr(scheduler.Scheduler, "after_turn", take_time)
        long, counts = [asyncio.ensure_future(one.command("d", LONG)) for one in others], []
        await asyncio.sleep(5 * SLICE_SECONDS)
        for _ in range(5):
            turns.clear()
            await client.command("d", command)
            counts.append(len(turns))
        assert not any(task.done() for task in long)
        return max(counts)

    with shrunk(SHORT_SLICES):
        return run(loop, main())


@pytest.mark.parametrize("long_requests", [1, 8])
@pytest.mark.parametrize(("kind", "events"), [("read", 2), ("write", 4)])
def test_the_wait_depends_neither_on_its_steps_nor_on_the_long_requests(
    monkeypatch, kind, events, long_requests
):
    """The events are the request's and the reply's arrival, and the write's and sync's end."""
    assert 0 < slices_waited(monkeypatch, SHORT[kind], long_requests) <= events


def test_a_slice_in_every_iteration_is_noticed(monkeypatch):
    monkeypatch.setattr(scheduler, "_IDLE_ITERATIONS", 0)
    assert slices_waited(monkeypatch, SHORT["write"], 8) > 4
