"""A short request waits for about one slice of long work for each event that it needs."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from psdb_base.scheduling import pausing, scheduler
from psdb_base.scheduling.pausing import Pause
from psdb_shardsvr.writes import storing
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


def slices_waited(monkeypatch, command, long_requests, seed=1, before=()):
    """Return the most slices that ran during one of several requests, each after `before`."""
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
            for earlier in before:
                await client.command("d", earlier)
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


def test_a_small_facet_is_a_short_request(monkeypatch):
    pipeline = [{"$facet": {"page": [{"$limit": 5}], "total": [{"$count": "n"}]}}]
    command = {"aggregate": "c", "pipeline": pipeline, "cursor": {}}
    assert slices_waited(monkeypatch, command, 8) < 8


def test_a_search_does_not_wait_in_the_queue_for_its_index(monkeypatch):
    index = {"definition": {"mappings": {"dynamic": True}}}
    search = {"$search": {"equals": {"path": "n", "value": 1}}}
    command = {"aggregate": "c", "pipeline": [search], "cursor": {}}
    before = [
        {"createSearchIndexes": "c", "indexes": [index]},
        {"insert": "c", "documents": [{"t": "ant " * 300}] * 20},
    ]
    few, many = (slices_waited(monkeypatch, command, n, before=before) for n in (3, 12))
    assert many < 2 * few


@pytest.mark.parametrize("is_multi", [False, True])
@pytest.mark.parametrize("slice_steps", [20_000, 300])
def test_short_writes_do_not_starve_a_slow_update(monkeypatch, is_multi, slice_steps):
    """Each of its pauses lets the document change, so one attempt must get by without any."""
    ticks = count(1)
    monkeypatch.setattr(pausing, "PAUSE_STEPS", slice_steps)
    monkeypatch.setattr(scheduler.running, "end", 0.0)
    monkeypatch.setattr(scheduler.running, "clock", lambda: next(ticks) * scheduler.SLICE_SECONDS)
    loop = SimLoop(1)
    slow = {"q": {"$expr": {"$abs": "$n"}}, "u": {"$inc": {"a.$[].v": 1}}, "multi": is_multi}

    async def main():
        cluster = Deployment(loop, 1, sharded=False, members=1)
        await cluster.start()
        client = cluster.client("slow")
        await client.command("d", {"insert": "c", "documents": [{"n": 1, "a": [{"v": 0}] * 500}]})
        changes, first_checked = [], storing._first_checked

        async def overtaken(*arguments):
            pauses, batch = Pause.count, await first_checked(*arguments)
            if Pause.count != pauses and len(changes) < 10:
                changes.append(None)
                with monkeypatch.context() as patch:
                    patch.setattr(storing, "_first_checked", first_checked)
                    await cluster.client("short").command("d", SHORT["write"])
            return batch

        monkeypatch.setattr(storing, "_first_checked", overtaken)
        await client.command("d", {"update": "c", "updates": [slow]})
        (stored,) = (await client.command("d", {"find": "c"}))["cursor"]["firstBatch"]
        assert 0 < len(changes) < 6
        assert (stored["n"], stored["a"]) == (1 + len(changes), [{"v": 1}] * 500)

    run(loop, main())
