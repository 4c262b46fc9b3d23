"""Writes of large documents pause, yet stay atomic, interruptible and free of lost updates."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

import pytest
from bson import DatetimeMS

from psdb_base.scheduling import pausing
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_shardsvr.commands.maintenance.key_checksums import KeyChecksums
from psdb_shardsvr.writes import units
from psdb_store.indexes import index, merging_tree
from support.errors import interruption_code
from support.stall_kit import IN_TRANSACTION, Deployment, Doc, on_deployment
from support.work import LoopWork

COUNT = 1500
PADDING = "x" * LARGE_BYTES
LARGE: Doc = {"_id": 1, "n": 0, "a": list(range(COUNT)), "padding": PADDING}
INDEX: Doc = {"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a", "unique": True}]}
COMMIT: Doc = {"commitTransaction": 1, **IN_TRANSACTION, "$db": "admin"}


@pytest.fixture(autouse=True)
def _frequent_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 500)
    monkeypatch.setattr(pausing, "CHUNK", 128)
    monkeypatch.setattr(index, "MERGE_ENTRIES", 128)
    monkeypatch.setattr(merging_tree, "MERGE_ENTRIES", 128)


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
        await pausing.next_turn()
    assert not task.done()
    return task


@pytest.mark.sweep("insert")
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


def merge(into: str, **options: object) -> Doc:
    return {"aggregate": "c", "pipeline": [{"$merge": {"into": into, **options}}], "cursor": {}}


MULTIKEY: Doc = {"indexes": [{"key": {"a": 1}, "name": "a"}]}
NEGATED: Doc = {"$map": {"input": "$a", "in": {"$subtract": [-1, "$$this"]}}}
OTHER_WORK: dict[str, tuple[Doc, int]] = {
    "$merge that inserts": (merge("d"), 1),
    "$merge that updates": (merge("c", whenMatched=[{"$set": {"a": NEGATED}}]), 1),
    "validate": ({"validate": "c"}, 1),
    "delete one": ({"delete": "c", "deletes": [{"q": {}, "limit": 1}]}, 0),
    "delete many": ({"delete": "c", "deletes": [{"q": {}, "limit": 0}]}, 0),
    "findAndModify": ({"findAndModify": "c", "remove": True}, 0),
}


@pytest.mark.long
@pytest.mark.parametrize("name", OTHER_WORK)
def test_other_work_on_a_large_document_is_sliced(name: str) -> None:
    command, count = OTHER_WORK[name]

    async def scenario(server: Deployment) -> None:
        for collection in "cd":
            await server.run({"createIndexes": collection, **MULTIKEY})
        await server.run(command)  # imports its modules
        await server.run(insert(LARGE))
        work = await server.work_of(command)
        assert work.longest < work.total / 3
        target = "d" if name == "$merge that inserts" else "c"
        checked = await server.run({"validate": target})
        assert (checked["valid"], checked["keysPerIndex"]["a"]) == (True, count * COUNT)

    on_deployment(scenario)


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "kept"),
    [({"capped": True, "size": 2**20, "max": 3}, 3), ({"timeseries": {"timeField": "d"}}, 4)],
    ids=["capped", "time series"],
)
def test_an_insert_into_a_special_collection_is_sliced(options: Doc, kept: int) -> None:
    def measurement(number: int, **more: object) -> Doc:
        return {"_id": number, "d": DatetimeMS(number), **more}

    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c", **options})
        await server.run(insert(measurement(0), measurement(1)))
        large = measurement(2, a=[{"b": [n]} for n in range(COUNT)], padding=PADDING + "\3" * 300)
        with LoopWork() as work:
            first = await started(server.run(insert(large)))
            await server.run(insert(measurement(3)))
            await first
        assert work.longest < work.total / 3
        found = [row["_id"] for row in await stored(server)]
        assert sorted(found) == list(range(4))[-kept:]

    on_deployment(scenario)


def test_a_large_insert_evicts_many_documents_in_slices() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c", "capped": True, "size": len(PADDING) + 1024})
        await server.run(insert(*({"_id": n} for n in range(1000))))
        work = await server.work_of(insert({"_id": 1000, "padding": PADDING}))
        assert work.longest < work.total / 3
        assert [row["_id"] for row in await stored(server)] == list(range(929, 1001))

    on_deployment(scenario)


@pytest.mark.sweep("False")
@pytest.mark.parametrize("is_duplicate", [False, True])
def test_a_large_insert_during_a_unique_index_build(is_duplicate: bool) -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(insert(*({"_id": -n, "a": -n} for n in range(1, 3000))))
        c = server.cluster.members[-1].engine.collection("d", "c")
        build = await started(server.send(INDEX))
        while not c.building:
            await asyncio.sleep(0)
        during_build: list[bool] = []  # the reply may come later: it waits for the simulated disk
        c.observers += (lambda _rid, _record: during_build.append(bool(c.building)),)
        work = await server.work_of(insert({**LARGE, "a": [*range(COUNT), -2999 * is_duplicate]}))
        assert during_build == [True]
        assert work.longest < work.total / 3
        assert (await build).get("code") == (11000 if is_duplicate else None)
        assert (await server.run({"validate": "c"}))["valid"]

    on_deployment(scenario)


def test_a_merge_loses_no_concurrent_update() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(insert(LARGE))
        change = {"$set": {"a": NEGATED, "n": {"$add": ["$n", 1]}}}
        merging, count = await started(server.run(merge("c", whenMatched=[change]))), 1
        while count < 4:
            count += (await server.run(update({"$inc": {"n": 1}})))["n"]
        await merging
        assert await stored(server) == [{"_id": 1, "n": 4, "a": [-1 - n for n in range(COUNT)]}]

    on_deployment(scenario)


@pytest.mark.long
def test_validate_during_writes_computes_the_keys_of_a_document_once() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run({"createIndexes": "c", **MULTIKEY})
        await server.run(insert(LARGE))
        with LoopWork() as work:
            validation = await started(server.run({"validate": "c"}))
            await server.run(insert({"_id": 2}))
            assert (await validation)["valid"]
        assert work.total < 100 * COUNT

    on_deployment(scenario)


@pytest.mark.long
@pytest.mark.parametrize("name", ["insert", "update", "delete"])
def test_a_write_unit_is_limited_in_bytes(name: str) -> None:
    documents = [{"_id": n, "s": "x" * (units.BYTES_MAX // 5 - 100)} for n in range(14)]
    commands = {
        "insert": insert(*documents),
        "update": {"update": "c", "updates": [{"q": {}, "u": {"$set": {"n": 1}}, "multi": True}]},
        "delete": {"delete": "c", "deletes": [{"q": {}, "limit": 0}]},
    }

    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c"} if name == "insert" else commands["insert"])
        engine = server.cluster.members[-1].engine
        before = engine.log_end
        assert (await server.run(commands[name]))["n"] == 14
        entries = await engine.log_reader.read(before, 10)
        assert [len(entry.effects) for entry in entries] == [5, 5, 4]

    on_deployment(scenario)


@pytest.mark.long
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
        assert interruption_code(command, await large) == code
        assert await stored(server) == []

    on_deployment(scenario)


@pytest.mark.long
def test_a_large_commit_is_sliced_and_atomic() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        documents = [{"_id": n, "a": n} for n in range(2400)]
        await server.run({**insert(*documents), **IN_TRANSACTION, "startTransaction": True})
        commit, counts = await started(server.run(COMMIT)), []
        while 2400 not in counts and len(counts) < 1000:  # polling stops the virtual clock
            counts.append((await server.run({"count": "c", "query": {"a": {"$gte": 0}}}))["n"])
            await asyncio.sleep(0)
        await commit
        assert counts.count(0) > 3
        assert set(counts) <= {0, 2400}
        assert (await server.run({"count": "c", "hint": "a"}))["n"] == 2400

    on_deployment(scenario)


@pytest.mark.long
def test_validate_looks_up_the_keys_of_a_suspect_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    keys, holds = [], index.Index.holds

    def recording(self: index.Index, key: bytes, rid: int) -> bool:
        keys.append(key)
        return holds(self, key, rid)

    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        await server.run(insert({**LARGE, "a": LARGE["a"][::-1]}))
        monkeypatch.setattr(index.Index, "holds", recording)
        assert (await server.run({"validate": "c"}))["valid"]
        assert not keys, "matching checksums need no lookup"
        monkeypatch.setattr(KeyChecksums, "has_suspects", True)
        monkeypatch.setattr(KeyChecksums, "is_suspect", lambda *_: True)
        assert (await server.run({"validate": "c"}))["valid"]

    on_deployment(scenario)
    assert keys == 2 * sorted(set(keys)), "for the record, and then for the entries"
    assert len(keys) == 2 * COUNT


@pytest.mark.long
def test_the_phrases_of_a_text_search_are_checked_in_slices() -> None:
    phrases = " ".join(f'-"w {number}"' for number in range(COUNT))

    async def scenario(server: Deployment) -> None:
        await server.run({"createIndexes": "c", "indexes": [{"key": {"s": "text"}, "name": "s"}]})
        await server.run(insert({"s": "word"}, {"s": "word w 7"}))
        await server.run({"count": "c", "query": {"$text": {"$search": "word -other"}}})
        work, reply = await server.measure(
            {"count": "c", "query": {"$text": {"$search": f"word {phrases}"}}}
        )
        assert reply["n"] == 1
        assert work.longest < 5 * COUNT

    on_deployment(scenario)
