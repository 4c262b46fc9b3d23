"""Writes of large documents pause, yet stay atomic, interruptible and free of lost updates."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

import pytest

from psdb_base import pausing
from psdb_base.pausing import LARGE_BYTES
from support.stall_kit import IN_TRANSACTION, Deployment, Doc, on_deployment

COUNT = 1500
PADDING = "x" * LARGE_BYTES
LARGE: Doc = {"_id": 1, "n": 0, "a": list(range(COUNT)), "padding": PADDING}
INDEX: Doc = {"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a", "unique": True}]}
COMMIT: Doc = {"commitTransaction": 1, **IN_TRANSACTION, "$db": "admin"}


@pytest.fixture(autouse=True)
def _frequent_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 500)
    monkeypatch.setattr(pausing, "CHUNK", 128)


def insert(*documents: Doc) -> Doc:
    return {"insert": "c", "documents": list(documents)}


def update(change: Doc, **options: bool) -> Doc:
    return {"update": "c", "updates": [{"q": {"_id": 1}, "u": change, **options}]}


async def stored(server: Deployment) -> list[Doc]:
    reply = await server.run({"find": "c", "projection": {"padding": 0}})
    return reply["cursor"]["firstBatch"]


async def started(work: Awaitable[Doc], iterations: int = 3) -> asyncio.Future[Doc]:
    task = asyncio.ensure_future(work)
    for _ in range(iterations):
        await asyncio.sleep(0)
    assert not task.done()
    return task


@pytest.mark.parametrize(
    "command",
    [
        insert({**LARGE, "_id": 2, "a": [-n for n in range(1, COUNT)]}),
        update({"$inc": {"a.$[]": COUNT}}),
        update({"$inc": {"a.$[]": COUNT}}, multi=True),
        {"findAndModify": "c", "query": {"_id": 1}, "update": {"$inc": {"a.$[]": COUNT}}},
        {
            "update": "c",
            "updates": [
                {
                    "q": {"_id": 2},
                    "u": {"$set": {"a": list(range(-COUNT, 0)), "padding": PADDING}},
                    "upsert": True,
                }
            ],
        },
    ],
    ids=["insert", "update", "multi", "findAndModify", "upsert"],
)
def test_most_of_the_work_is_sliced(command: Doc) -> None:
    async def scenario(server: Deployment) -> None:
        await server.run({"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a"}]})
        await server.run(insert(LARGE))
        work = await server.work_of(command)
        assert work.longest < work.total / 2
        assert (await server.run({"validate": "c"}))["valid"]

    on_deployment(scenario)


def test_concurrent_updates_all_take_effect() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(insert(LARGE))
        changes = [{"$inc": {"n": 1}}, {"$inc": {"a.$[]": 1}}] * 2
        await asyncio.gather(*(server.run(update(change)) for change in changes))
        assert await stored(server) == [{"_id": 1, "n": 2, "a": list(range(2, COUNT + 2))}]

    on_deployment(scenario)


def test_a_key_that_is_taken_during_the_pause_is_a_duplicate() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        large = await started(server.send(insert(LARGE)))
        await server.run(insert({"_id": 2, "a": 7}))
        assert (await large)["writeErrors"][0]["code"] == 11000
        assert await stored(server) == [{"_id": 2, "a": 7}]

    on_deployment(scenario)


def test_a_document_that_is_deleted_during_the_pause_stays_deleted() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(insert(LARGE))
        large = await started(server.run(update({"$inc": {"a.$[]": 1}})))
        await server.run({"delete": "c", "deletes": [{"q": {"_id": 1}, "limit": 1}]})
        assert (await large)["n"] == 0
        assert await stored(server) == []

    on_deployment(scenario)


def test_the_validator_applies() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c", "validator": {"n": 0}})
        await server.run(insert(LARGE))
        for command in (insert({**LARGE, "_id": 2, "n": 1}), update({"$inc": {"n": 1}})):
            assert (await server.send(command))["writeErrors"][0]["code"] == 121
        assert (await server.send(update({"$inc": {"a": 1}})))["writeErrors"][0]["code"] == 14
        assert [row["n"] for row in await stored(server)] == [0]

    on_deployment(scenario)


@pytest.mark.parametrize(("how", "code"), [("maxTimeMS", 50), ("killOp", 11601)])
@pytest.mark.parametrize("name", ["insert", "commitTransaction"])
def test_an_interrupted_write_changes_nothing(name: str, how: str, code: int) -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        command = insert(LARGE)
        if name == "commitTransaction":
            await server.run({**command, **IN_TRANSACTION, "startTransaction": True})
            command = COMMIT
        large = await started(server.send({**command, "maxTimeMS": 1000}))
        if how == "maxTimeMS":
            asyncio.get_running_loop().now += 2  # type: ignore[attr-defined]
        else:
            operations = server.cluster.members[-1].operations
            (op,) = [op for op in operations.running.values() if op.name == name]
            operations.kill(op.opid)
        assert (await large)["code"] == code
        assert await stored(server) == []

    on_deployment(scenario)


def test_a_large_commit_is_sliced_and_atomic() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        documents = [{"_id": n, "a": n} for n in range(600)]
        await server.run({**insert(*documents), **IN_TRANSACTION, "startTransaction": True})
        commit, counts = await started(server.run(COMMIT)), []
        while not commit.done():
            counts.append((await server.run({"count": "c", "query": {"a": {"$gte": 0}}}))["n"])
            await asyncio.sleep(0)
        assert counts.count(0) > 3
        assert set(counts) <= {0, 600}
        assert (await server.run({"count": "c", "hint": "a"}))["n"] == 600

    on_deployment(scenario)
