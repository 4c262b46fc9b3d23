"""Change streams read, build and cache a bounded number of bytes, and lose no event by doing so."""

from __future__ import annotations

import tracemalloc
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.identifiers import resume_tokens
from psdb_query.event_pipeline import EventPipeline
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.change_streams import feed
from psdb_shardsvr.change_streams.stream import ChangeStreams, ChangeStreamSource, Start
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_world.ports import World
from support.filter_kit import CTX
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run


class Member:
    """A store with one collection, and the state that its change streams share."""

    def __init__(self, world: World, engine: Engine, things: Collection) -> None:
        self.engine, self.things = engine, things
        storage: Any = SimpleNamespace(engine=engine)
        self.streams = ChangeStreams(storage, storage, world.clock)
        self.streams.follow(engine)
        self.op: Operation = Operation(1, world.clock, None, "getMore", "d")

    def watch(self, *stages: Document, **options: Any) -> ChangeStreamSource:
        """Open a stream at the start of the log."""
        pipeline = EventPipeline([{"$changeStream": options}, *stages], CTX, "d", "things")
        ports: Any = SimpleNamespace(yield_point=self.op.yield_point)
        mark = resume_tokens.high_water_mark(1)
        start = Start(0, mark, mark)
        return ChangeStreamSource(self.streams, pipeline, ports, {}, start, is_part=False)

    async def drain(self, stream: ChangeStreamSource) -> list[Document]:
        events: list[Document] = []
        while batch := await stream.fetch(self.op, 7):
            events += map(decode, batch)
        return events

    async def grow(self, updates: int, size: int) -> None:
        """Update a document repeatedly, and make it large with the last update."""
        await put(self.engine, self.things, {"_id": 1, "n": -1})
        for n in range(updates):
            document = {"_id": 1, "n": n, "text": "x" * size * (n == updates - 1)}
            with self.engine.unit() as unit:
                unit.update(self.things, self.things.records[1], encode(document), kind="operators")
                index = unit.commit()
            await self.engine.committed(index)


def check(scenario: Callable[[Member], Awaitable[None]], **options: Any) -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world, **options)
        await scenario(Member(world, engine, await engine.create_collection("d", "things", {})))

    run(main, SimDisk(1))


def test_large_documents_are_looked_up_one_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    look_up, lookups = ChangeStreamSource._look_up, []
    monkeypatch.setattr(
        ChangeStreamSource, "_look_up", lambda *args: lookups.append(1) or look_up(*args)
    )

    async def scenario(member: Member) -> None:
        await member.grow(20, 300_000)
        stream = member.watch(fullDocument="updateLookup")
        inserted, updated = [decode((await stream.fetch(member.op, 1))[0]) for _ in range(2)]
        assert (inserted["operationType"], updated["fullDocument"]["n"]) == ("insert", 19)
        assert len(lookups) == 1
        # The token must not skip the changes that were read but not yet built.
        assert stream.resume_token == updated["_id"]["_data"]
        rest = await member.drain(stream)
        assert [event["updateDescription"]["updatedFields"]["n"] for event in rest] == [
            *range(1, 20)
        ]

    check(scenario)


def test_a_stream_ends_only_after_its_unbuilt_events() -> None:
    async def scenario(member: Member) -> None:
        await member.grow(3, 1)
        await put(member.engine, member.things, *({"_id": n} for n in range(2, 1100)))
        await member.engine.drop_collection(member.things)
        stream = member.watch({"$match": {"operationType": {"$ne": "insert"}}})
        kinds = []
        while not stream.exhausted:
            (raw,) = await stream.fetch(member.op, 1)
            kinds.append(decode(raw)["operationType"])
        assert kinds == ["update", "update", "update", "drop", "invalidate"]

    check(scenario)


@pytest.mark.parametrize("recent_bytes", [0, 10**9], ids=["from disk", "from memory"])
def test_the_first_event_parses_only_part_of_a_backlog(recent_bytes: int) -> None:
    async def scenario(member: Member) -> None:
        for n in range(40):
            await put(member.engine, member.things, {"_id": n, "text": "x" * 50_000})
        stream = member.watch()
        (first,) = await stream.fetch(member.op, 1)
        parsed = [
            change for entry in member.streams.feed._kept.values() for change in entry.changes()
        ]
        assert [change.kind for change in parsed] == ["create", "insert", "insert", "insert"]
        events = [decode(first), *await member.drain(stream)]
        assert [event["documentKey"]["_id"] for event in events] == [*range(40)]

    check(scenario, recent_bytes=recent_bytes)


@pytest.mark.sweep("text")
@pytest.mark.parametrize(
    ("count", "value"),
    [(100, 1), (1, [{"a": n} for n in range(500)]), (1, "x" * 30_000)],
    ids=["small documents", "subdocuments", "text"],
)
def test_the_cache_keeps_to_its_budget_and_is_released(
    monkeypatch: pytest.MonkeyPatch, count: int, value: Any
) -> None:
    budget = 1024 * 1024
    monkeypatch.setattr(feed, "_KEPT_BYTES", budget)

    async def scenario(member: Member) -> None:
        for n in range(25):
            documents = ({"_id": n * count + at, "value": value} for at in range(count))
            await put(member.engine, member.things, *documents)
        stream = member.watch()
        tracemalloc.start()
        try:
            assert len(await member.drain(stream)) == 25 * count
            assert budget / 4 < tracemalloc.get_traced_memory()[0] < budget * 1.2
            await stream.close()
            assert tracemalloc.get_traced_memory()[0] < budget / 5
        finally:
            tracemalloc.stop()

    check(scenario)
