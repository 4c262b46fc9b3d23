"""The cost of sharding operations depends on the size of a change, not on the number of chunks."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from bson import Binary, Int64

from psdb.launch.cluster import LocalCluster
from psdb_base.encoding import bson_codec
from psdb_router.writes.statements import Write
from psdb_server.peers.shards import LocalShard
from psdb_shardsvr.migration.recipient import store_session
from psdb_store.records import sessions
from psdb_store.records.record import Record
from psdb_world.real import real_world
from support.simdisk import SimDisk
from support.store_kit import open_engine, results_of, run

NS = "a.b"


class Meter:
    """Measures the work that an in-process cluster does for a router command.

    Attributes:
        router: The channel to the router.
        documents: Documents read from collections, on all nodes.
        bytes: Bytes that the config server sent to the router.
    """

    def __init__(self, cluster: LocalCluster) -> None:
        numbers: Iterator[int] = count(5000)
        self.router = LocalShard(cluster.router.handle, lambda: next(numbers))
        self.documents = self.bytes = 0
        config: Any = cluster.router.routing.config.channel
        ask = config.command

        async def command(*args: Any, **kwargs: Any) -> Any:
            reply = await ask(*args, **kwargs)
            self.bytes += len(bson_codec.encode(reply))
            return reply

        config.command = command

    async def run(self, db: str, command: dict[str, Any]) -> tuple[int, int]:
        self.documents = self.bytes = 0
        await self.router.command(db, command)
        return self.documents, self.bytes


async def costs(dbpath: Path, chunks: int, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Return the least cost of each operation in several rounds, since periodic tasks add to it."""
    world = real_world()
    cluster = LocalCluster(world, {}, str(dbpath), 2)
    await cluster.start()
    meter = Meter(cluster)
    read = Record.document

    def document(record: Record) -> Any:
        meter.documents += 1
        return read(record)

    monkeypatch.setattr(Record, "document", document)
    await meter.run("admin", {"balancerStop": 1})
    await meter.run(
        "admin", {"shardCollection": NS, "key": {"k": "hashed"}, "numInitialChunks": chunks}
    )
    rounds = [await one_round(cluster, meter, 2**63 - 2**bits) for bits in range(49, 45, -1)]
    await cluster.stop()
    monkeypatch.setattr(Record, "document", read)
    del rounds[0]  # it reads less, most of all if it begins with a single chunk
    return {name: min(each[name] for each in rounds) for name in rounds[0]}


async def one_round(cluster: LocalCluster, meter: Meter, split_at: int) -> dict[str, Any]:
    """Return the cost of a targeted find, a split, a move and the refreshes that follow them."""
    find = {"find": "b", "filter": {"k": 7}}
    await meter.run("a", find)
    found = {"find": await meter.run("a", find)}
    last = (
        await meter.router.command(
            "config", {"find": "chunks", "filter": {}, "sort": {"min": -1}, "limit": 1}
        )
    )["cursor"]["firstBatch"][0]
    middle = {"k": Int64(split_at)}
    found["split"] = await meter.run("admin", {"split": NS, "middle": middle})
    found["move"] = await meter.run(
        "admin",
        {
            "moveRange": NS,
            "toShard": {"shard0": "shard1", "shard1": "shard0"}[last["shard"]],
            "min": middle,
            "max": last["max"],
        },
    )
    everything = {"find": "b", "filter": {}}
    found["refresh"] = await meter.run("a", everything)
    cluster.router.routing.forget_collection(NS)
    found["look"] = await meter.run("a", everything)
    return found


@pytest.mark.long
def test_costs_do_not_depend_on_the_chunk_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    few, more, many = (
        asyncio.run(costs(tmp_path / str(chunks), chunks, monkeypatch))
        for chunks in (1, 100, 10_000)
    )
    for name, (documents, size) in many.items():
        for other in (few, more):
            assert documents <= other[name][0] + 8, name
            assert size <= other[name][1] + 500, name
    assert many["find"] == (0, 0)
    assert many["split"][0] < 20
    assert many["move"][0] < 60
    assert 0 < many["refresh"][1] < 3000
    assert 0 < many["look"][1] < 3000


@pytest.mark.long
@pytest.mark.parametrize("kind", ["insert", "update"])
def test_an_ordered_write_that_alternates_shards_has_linear_cost(tmp_path, monkeypatch, kind):
    """About every two statements become one command, and a retry repeats none of them."""
    size, looked_at = 400, Counter()
    unpack = sessions.unpack_runs

    def unpack_runs(runs):
        looked_at["results"] += len(runs)
        return unpack(runs)

    def getattribute(write, name):
        looked_at["statements"] += name == "index"
        return object.__getattribute__(write, name)

    async def main():
        cluster = LocalCluster(real_world(durable=False), {}, str(tmp_path), 2)
        await cluster.start()
        router = Meter(cluster).router
        await router.command("admin", {"shardCollection": NS, "key": {"_id": "hashed"}})
        command = {"insert": "b", "documents": [{"_id": n, "v": 1} for n in range(size)]}
        if kind == "update":
            await router.command("a", command)
            rows = [{"q": {"_id": n}, "u": {"$inc": {"v": 1}}} for n in range(size)]
            command = {"update": "b", "updates": rows}
        command |= {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1)}
        monkeypatch.setattr(sessions, "unpack_runs", unpack_runs)
        monkeypatch.setattr(Write, "__getattribute__", getattribute, raising=False)
        replies = [await router.command("a", command) for _ in range(2)]
        wanted = {"count": "b", "query": {"v": 2 if kind == "update" else 1}}
        replies.append(await router.command("a", wanted))
        await cluster.stop()
        return [(reply["n"], reply.get("writeErrors")) for reply in replies]

    assert asyncio.run(main()) == [(size, None)] * 3
    assert 0 < looked_at["results"] <= size
    assert 0 < looked_at["statements"] <= 20 * size


def test_a_recipient_examines_only_the_results_it_receives(monkeypatch):
    """A donor sends a session once for each of its entries, and may send an entry twice."""
    size, lsid, looked_at = 300, {"id": Binary(bytes(16), 4)}, []
    unpack = sessions.unpack_runs

    def unpack_runs(runs):
        looked_at.extend(runs)
        return unpack(runs)

    async def scenario(world):
        engine = await open_engine(world)
        storage, start = SimpleNamespace(engine=engine), engine.log_end
        monkeypatch.setattr(sessions, "unpack_runs", unpack_runs)
        for n in [*range(size), 7]:
            done = {"first": n, "last": n, "result": {"n": n}}
            store_session(storage, {"lsid": lsid, "txnNumber": 1, "statements": [done]})
        monkeypatch.undo()
        return engine.log_end - start, list(results_of(engine).values())

    assert run(scenario, SimDisk()) == (size, [(1, {n: {"n": n} for n in range(size)})])
    assert len(looked_at) == 1
