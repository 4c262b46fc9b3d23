"""Commands that copy, rebuild or route much data do it in slices. Work is counted in calls."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from psdb_base.documents import native_order
from psdb_base.encoding import bson_codec
from psdb_base.scheduling import paced_sort, pausing
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_query.stages.grouping.group import GroupTable
from psdb_router.commands.routed import bulk_write
from psdb_router.writes import sharded_writes
from psdb_server.dispatch import first_batch
from psdb_server.sessions import cursors
from psdb_shardsvr.writes import units
from psdb_store.indexes import btree, index, merging_tree
from psdb_world import collector
from support.slices import sample
from support.stall_kit import IN_TRANSACTION, Deployment, Doc, on_deployment
from support.work import LoopWork

COUNT = 600
PADDING = "x" * LARGE_BYTES
LARGE: Doc = {"_id": 1, "a": list(range(COUNT)), "padding": PADDING}
INDEX: Doc = {"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a", "unique": True}]}
LIBRARY_CALLS = frozenset({"_bson_to_dict", "_dict_to_bson", "update"})
ADMIN: Doc = {"$db": "admin"}
FIRST: Doc = {**IN_TRANSACTION, "startTransaction": True}
COMMIT: Doc = {"commitTransaction": 1, **IN_TRANSACTION, **ADMIN}


@pytest.fixture(autouse=True)
def _small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 100)
    monkeypatch.setattr(pausing, "CHUNK", 32)
    monkeypatch.setattr(pausing.LargeDocuments, "seen", True)
    monkeypatch.setattr(native_order, "_VALUES_MAX", 32)
    monkeypatch.setattr(paced_sort, "RUN", 128)
    monkeypatch.setattr(btree, "RUN_ENTRIES", 64)
    for module in (index, merging_tree):
        monkeypatch.setattr(module, "MERGE_ENTRIES", 32)


def insert(*documents: Doc, **options: Any) -> Doc:
    return {"insert": "c", "documents": list(documents), **options}


def update(change: Doc, **options: Any) -> Doc:
    return {"update": "c", "updates": [{"q": {"_id": 1}, "u": change}], **options}


def is_sliced(work: LoopWork) -> bool:
    return work.longest < work.total / 4


async def keys_of(server: Deployment) -> int:
    reply = await server.run({"validate": "c"})
    assert reply["valid"]
    return reply["keysPerIndex"]["a"]


def test_the_keys_of_a_large_document_are_checked_in_slices_in_a_transaction() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        # The first large write of a process also does work that is not repeated.
        await server.run(INDEX | {"createIndexes": "first"})
        await server.run(insert({"_id": 0, "a": -1}, **FIRST))
        await server.run(insert(LARGE, **IN_TRANSACTION) | {"insert": "first"})
        for command in (
            insert(LARGE),
            update({"$inc": {"a.$[]": COUNT // 2}}),
            {"delete": "c", "deletes": [{"q": {"_id": 1}, "limit": 1}]},
            insert(LARGE),
        ):
            assert is_sliced(await server.work_of(command | IN_TRANSACTION))
        for value, count in ((0, 1), (COUNT, 0)):
            found = await server.run({"find": "c", "filter": {"a": value}, **IN_TRANSACTION})
            assert len(found["cursor"]["firstBatch"]) == count
        assert is_sliced(await server.work_of(COMMIT))
        assert await keys_of(server) == COUNT + 1

    on_deployment(scenario)


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, FIRST], ids=["alone", "in a transaction"])
@pytest.mark.parametrize("code", sample([11000, 121], 1))
def test_a_large_write_is_refused_in_slices(code: int, options: Doc) -> None:
    rule = {"$expr": {"$lt": [{"$max": {"$map": {"input": "$a", "in": "$$this"}}}, COUNT]}}
    last = COUNT if code == 121 else COUNT - 1

    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c", "validator": rule})
        await server.run(INDEX)
        await server.run(insert({"_id": 0, "a": [COUNT - 1]}))
        command = insert({**LARGE, "a": [*range(-3 * COUNT, 0), last]})
        await server.send(command)  # imports its modules
        work, reply = await server.measure(command | options)
        (error,) = reply["writeErrors"]
        assert error["code"] == code
        assert error.get("keyValue", {"a": last}) == {"a": last}
        assert is_sliced(work)
        assert await keys_of(server) == 1

    on_deployment(scenario)


DURING: dict[str, Doc] = {
    "insert": insert({**LARGE, "_id": 2, "a": list(range(-COUNT, 0))}),
    "commit": COMMIT,
    "update": update({"$inc": {"a.$[]": COUNT}}),
    "delete": {"delete": "c", "deletes": [{"q": {}, "limit": 0}]},
}


@pytest.mark.long
@pytest.mark.parametrize("name", sample(list(DURING), 2))
def test_a_plan_that_becomes_stale_is_made_again_in_slices(name: str) -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        await server.run(insert(LARGE))
        if name == "commit":
            await server.run(DURING["insert"] | FIRST)
        c = server.cluster.shard.engine.collection("d", "c")
        with LoopWork() as work:
            writing = asyncio.ensure_future(server.run(DURING[name]))
            for _ in range(20):
                await asyncio.sleep(0)
            assert not writing.done()
            c.index_list_changed()  # as when an index build begins or ends
            await writing
        assert work.longest < work.total / 5
        assert await keys_of(server) == {"update": 1, "delete": 0}.get(name, 2) * COUNT

    on_deployment(scenario)


@pytest.mark.long
def test_small_inserts_do_not_make_a_large_one_check_its_keys_at_once() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        c, number = server.cluster.shard.engine.collection("d", "c"), 0
        with LoopWork() as work:
            writing = asyncio.ensure_future(server.run(insert({**LARGE, "a": [*range(4 * COUNT)]})))
            while c.count == number:
                with server.cluster.shard.engine.unit() as unit:
                    number += 1
                    unit.insert(c, bson_codec.encode({"_id": -number, "a": -number}))
                    unit.commit()
                await pausing.next_turn()
            await writing
        assert work.longest < 12 * COUNT
        assert await keys_of(server) == 4 * COUNT + number

    on_deployment(scenario)


@pytest.mark.parametrize("name", ["reIndex", "validate"])
def test_indexes_are_rebuilt_in_slices(name: str) -> None:
    async def scenario(server: Deployment) -> None:
        await server.run(INDEX)
        await server.run(insert(LARGE))
        damaged = server.cluster.shard.engine.collection("d", "c").indexes["a"]
        damaged.discard_all([next(damaged.entries())])
        command = {name: "c", "repair": True} if name == "validate" else {name: "c"}
        await server.on_shard().run({"validate": "c"})  # imports its modules
        assert (await server.on_shard().work_of(command)).longest < 4 * COUNT
        assert await keys_of(server) == COUNT

    on_deployment(scenario)


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        {"convertToCapped": "c", "size": 2**24},
        {"dbHash": 1},
        {"aggregate": "c", "pipeline": [{"$sort": {"n": 1}}, {"$out": "d"}], "cursor": {}},
    ],
    ids=["convertToCapped", "dbHash", "$out"],
)
def test_large_documents_are_processed_one_at_a_time(command: Doc) -> None:
    async def scenario(server: Deployment) -> None:
        longest = []
        for count in (1, 1, 6):  # the first run imports modules
            await server.run({"dropDatabase": 1})
            await server.run(insert(*({"_id": n, "padding": PADDING} for n in range(count))))
            with LoopWork(LIBRARY_CALLS) as work:
                await server.on_shard().run(command)
            longest.append(work.longest)
        assert work.total >= 6
        assert longest[2] <= longest[1] + 1

    on_deployment(scenario)


@pytest.mark.long
def test_apply_ops_yields_between_operations() -> None:
    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c"})
        operations = [{"op": "i", "ns": "d.c", "o": {"_id": n}} for n in range(200)]
        assert is_sliced(await server.on_shard().work_of({"applyOps": operations, **ADMIN}))

    on_deployment(scenario)


@pytest.mark.long
@pytest.mark.parametrize("kind", sample(["insert", "update", "bulkWrite"], 1))
def test_a_router_splits_a_large_batch_in_slices(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bson_codec, "LARGE_BYTES", 1024)
    monkeypatch.setattr(sharded_writes, "ROUND_STATEMENTS", 50)
    monkeypatch.setattr(units, "DOCUMENTS_MAX", 25)
    documents = [{"_id": n * (-1) ** n} for n in range(COUNT)]
    upserts = [{"q": document, "u": {}, "upsert": True} for document in documents]
    ops = [{"insert": 0, "document": document} for document in documents]
    command = {
        "insert": insert(*documents),
        "update": {"update": "c", "updates": upserts},
        "bulkWrite": {"bulkWrite": 1, "ops": ops, "nsInfo": [{"ns": "d.c"}], **ADMIN},
    }[kind]

    async def scenario(server: Deployment) -> None:
        await server.spread("_id")
        work = await server.work_of(command | {"ordered": False})
        assert is_sliced(work)
        counts = [
            shard.engine.collection("d", "c").count for shard in server.cluster.shards.values()
        ]
        assert counts == [COUNT // 2] * 2

    on_deployment(scenario, shards=2)


@pytest.mark.long
def test_a_router_pauses_around_joining_the_results_of_a_bulk_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(bson_codec, "LARGE_BYTES", 1024)
    ops = [{"insert": 0, "document": {"_id": n * (-1) ** n}} for n in range(COUNT // 4)]
    pauses = []

    def recording(function: Any) -> Any:
        return lambda *arguments: pauses.append(pausing.Pause.count) or function(*arguments)

    for name in ("batch_size_of", "document_elements"):
        monkeypatch.setattr(bulk_write, name, recording(getattr(bulk_write, name)))
    monkeypatch.setattr(first_batch, "cursor_elements", recording(first_batch.cursor_elements))

    async def scenario(server: Deployment) -> None:
        await server.spread("_id")
        reply = await server.run({"bulkWrite": 1, "ops": ops, "nsInfo": [{"ns": "d.c"}], **ADMIN})
        assert len(reply["cursor"]["firstBatch"]) == len(ops)
        assert pauses[-3] < pauses[-2] < pauses[-1]

    on_deployment(scenario, shards=2)


@pytest.mark.long
def test_a_batch_of_many_small_documents_is_measured_in_linear_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    measured, size_of = [], cursors._size
    monkeypatch.setattr(cursors, "_BATCH_DOCUMENTS", 10)
    monkeypatch.setattr(cursors, "_size", lambda raws: measured.append(len(raws)) or size_of(raws))
    ops = [{"insert": 0, "document": {"_id": n}} for n in range(COUNT)]

    async def scenario(server: Deployment) -> None:
        reply = await server.run({"bulkWrite": 1, "ops": ops, "nsInfo": [{"ns": "d.c"}], **ADMIN})
        assert [row["idx"] for row in reply["cursor"]["firstBatch"]] == list(range(COUNT))

    on_deployment(scenario)
    assert COUNT <= sum(measured) <= 10 * COUNT


@pytest.mark.long
def test_the_pipelines_of_a_facet_pause() -> None:
    doubled = {"$map": {"input": "$a", "in": {"$multiply": ["$$this", 2]}}}
    facet = {"$facet": {name: [{"$project": {"n": {"$sum": doubled}}}] for name in "xy"}}

    async def scenario(server: Deployment) -> None:
        await server.run(insert({"_id": 1, "a": list(range(20 * COUNT))}))
        command = {"aggregate": "c", "pipeline": [facet], "cursor": {}}
        await server.run(command)  # imports its modules
        work, reply = await server.measure(command)
        totals = [{"_id": 1, "n": 2 * sum(range(20 * COUNT))}]
        assert reply["cursor"]["firstBatch"] == [{"x": totals, "y": totals}]
        assert is_sliced(work)

    on_deployment(scenario)


@pytest.mark.long
def test_a_pipeline_holds_few_heavy_documents_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, add = [], GroupTable.add
    monkeypatch.setattr(
        GroupTable,
        "add",
        lambda table, batch, env: sizes.append(len(batch)) or add(table, batch, env),
    )
    group = {"$group": {"_id": None, "n": {"$sum": {"$strLenBytes": "$s"}}}}

    async def scenario(server: Deployment) -> None:
        await server.run(insert(*({"_id": n, "s": "x" * 2**16} for n in range(64))))
        reply = await server.run({"aggregate": "c", "pipeline": [group], "cursor": {}})
        assert reply["cursor"]["firstBatch"] == [{"_id": None, "n": 64 * 2**16}]

    on_deployment(scenario)
    assert sizes == [16] * 4


@pytest.mark.long
def test_densify_counts_integers_without_general_arithmetic(monkeypatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 20_000)  # the scheduler's calls would count too

    async def scenario(server: Deployment) -> list[int]:
        await server.run(insert({"v": 0}, {"v": COUNT}))
        totals = []
        for step in (1, 1, 1.0):  # the first run imports modules
            stage = {"$densify": {"field": "v", "range": {"step": step, "bounds": "full"}}}
            command = {"aggregate": "c", "pipeline": [stage, {"$count": "n"}], "cursor": {}}
            work, reply = await server.measure(command)
            assert reply["cursor"]["firstBatch"] == [{"n": COUNT + 1}]
            totals.append(work.total)
        return totals

    _, integers, doubles = on_deployment(scenario)
    assert integers < 0.7 * doubles


@pytest.mark.parametrize("name", sample(["moveChunk", "moveCollection"], 1))
def test_a_large_document_is_migrated_in_slices(name: str) -> None:
    async def scenario(server: Deployment) -> None:
        await server.run({"enableSharding": "d", "primaryShard": "shard0", **ADMIN})
        await server.run({**INDEX, "indexes": [{"key": {"a": 1}, "name": "a"}]})
        if name == "moveChunk":
            await server.run({"shardCollection": "d.c", "key": {"_id": 1}, **ADMIN})
        await server.run(insert({**LARGE, "a": list(range(8 * COUNT))}))
        command = {"toShard": "shard1"}
        if name == "moveChunk":
            command = {"find": {"_id": 1}, "to": "shard1", "_waitForDelete": True}
        work = await server.work_of({name: "d.c", **command, **ADMIN})
        assert work.longest < 3 * 8 * COUNT
        found = [shard.engine.collection("d", "c") for shard in server.cluster.shards.values()]
        assert [c.indexes["a"].entry_count if c else 0 for c in found] == [0, 8 * COUNT]

    on_deployment(scenario, shards=2)


@pytest.mark.parametrize("ending", ["killCursors", "getMore"])
def test_the_filter_of_a_cursor_is_freed_in_slices(
    ending: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, release = [], collector._release_slice

    def counting(objects: list[Any]) -> bool:
        released.append(len(objects))
        return release(objects)

    async def scenario(server: Deployment) -> None:
        await server.run(insert({"_id": 1}, {"_id": 2}))
        filter_ = {"$nor": [{"n": n} for n in range(100)], "padding": {"$ne": PADDING}}
        reply = await server.run({"find": "c", "filter": filter_, "batchSize": 1})
        await asyncio.sleep(1)
        monkeypatch.setattr(collector, "RELEASE_OBJECTS", 50)
        monkeypatch.setattr(collector, "_release_slice", counting)
        cursor = reply["cursor"]["id"]
        await server.run(
            {"getMore": cursor, "collection": "c"}
            if ending == "getMore"
            else {"killCursors": "c", "cursors": [cursor]}
        )
        await asyncio.sleep(1)
        assert len(released) > 20

    on_deployment(scenario)
