"""Stages that enlarge documents work on a few at a time, and `$graphLookup` yields."""

from __future__ import annotations

import tracemalloc

import pytest

from psdb_store.columns.budget import ColumnMemory
from support.stall_kit import on_deployment

LONG = {"$concat": [{"$toString": "$$i"}, "x" * 500_000]}
COUNT = {"$group": {"_id": None, "n": {"$sum": {"$strLenBytes": "$s"}}}}
JOIN = {"from": "c", "let": {"i": "$_id"}, "pipeline": [{"$limit": 1}, {"$set": {"s": LONG}}]}
TEXT = {"$let": {"vars": {"i": "$_id"}, "in": LONG}}
LEAST = {"$group": {"_id": None, "s": {"$min": TEXT}}}
TOTAL = [{"_id": None, "n": 400 * 500_000 + 1090}]


@pytest.mark.sweep("group", "unwind")
@pytest.mark.parametrize(
    ("pipeline", "expected"),
    [
        (
            [{"$project": {"a": {"$range": [0, 30_000]}}}, {"$unwind": "$a"}, {"$limit": 1}],
            [{"_id": 0, "a": 0}],
        ),
        ([{"$set": {"s": TEXT}}, COUNT], TOTAL),
        ([{"$lookup": {**JOIN, "as": "j"}}, {"$set": {"s": {"$first": "$j.s"}}}, COUNT], TOTAL),
        ([LEAST, COUNT], [{"_id": None, "n": 500_001}]),
    ],
    ids=["unwind", "set", "lookup", "group"],
)
def test_a_pipeline_holds_few_large_results(pipeline, expected):
    async def scenario(deployment):
        await deployment.run({"insert": "c", "documents": [{"_id": n} for n in range(400)]})
        tracemalloc.start()
        try:
            reply = await deployment.run({"aggregate": "c", "pipeline": pipeline, "cursor": {}})
            assert tracemalloc.get_traced_memory()[1] < 70e6
        finally:
            tracemalloc.stop()
        assert reply["cursor"]["firstBatch"] == expected

    on_deployment(scenario)


@pytest.mark.long
def test_a_join_by_index_holds_few_large_documents():
    join = {"from": "f", "localField": "_id", "foreignField": "_id", "as": "j"}
    pipeline = [{"$lookup": join}, {"$set": {"s": {"$first": "$j.s"}}}, COUNT]

    async def scenario(deployment):
        for n in range(70):
            await deployment.run({"insert": "c", "documents": [{"_id": n}]})
            await deployment.run({"insert": "f", "documents": [{"_id": n, "s": "x" * 10**6}]})
        tracemalloc.start()
        try:
            reply = await deployment.run({"aggregate": "c", "pipeline": pipeline, "cursor": {}})
            assert tracemalloc.get_traced_memory()[1] < 45e6
        finally:
            tracemalloc.stop()
        assert reply["cursor"]["firstBatch"] == [{"_id": None, "n": 70 * 10**6}]

    on_deployment(scenario)


FEW = {"$match": {"o.note": {"$regex": "00-"}}}


@pytest.mark.parametrize(
    ("pipeline", "expected"),
    [
        ([FEW, {"$count": "n"}], {"n": 159}),
        ([FEW, {"$group": {"_id": "$o.n", "n": {"$sum": 1}}}], {"_id": 7, "n": 159}),
        ([FEW, {"$sort": {"a": 1, "_id": -1}}, {"$project": {"_id": 1}}], {"_id": 15_900}),
        ([{"$sort": {"o.note": -1}}, {"$limit": 1}, {"$group": {"_id": "$_id"}}], {"_id": 15_999}),
    ],
    ids=["count", "sibling", "sort", "top"],
)
def test_a_blocking_stage_does_not_hold_the_columns_that_selected_its_rows(
    pipeline, expected, monkeypatch
):
    monkeypatch.setattr("psdb_store.columns.cache.SEGMENT_BYTES", 200_000)
    monkeypatch.setattr("psdb_query.columnar.stages.model._GATHERED_BYTES", 400_000)
    monkeypatch.setattr(ColumnMemory, "admit", lambda *_: False)
    notes = [f"{n or 1:05}-".ljust(1000) for n in range(16_000)]
    documents = [{"_id": n, "o": {"note": note, "n": 7}} for n, note in enumerate(notes)]
    command = {"aggregate": "c", "pipeline": pipeline, "cursor": {}}

    async def scenario(deployment):
        await deployment.run({"insert": "c", "documents": documents})
        await deployment.run(command)  # for its imports
        tracemalloc.start()
        try:
            reply = await deployment.run(command)
            assert tracemalloc.get_traced_memory()[1] < 6e6  # the column has 16 MB
        finally:
            tracemalloc.stop()
        assert reply["cursor"]["firstBatch"][0] == expected

    on_deployment(scenario)


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("allows_disk", [False, True])
def test_one_long_value_does_not_stand_for_a_whole_push(shards, allows_disk):
    values = ["x" * 200_000, *["x"] * 7999]
    group = [{"$group": {"_id": "$g", "a": {"$push": "$v"}}}]

    async def scenario(deployment):
        if shards > 1:
            await deployment.spread("_id")
        documents = [{"_id": n, "g": 0, "v": value} for n, value in enumerate(values, -4000)]
        await deployment.run({"insert": "c", "documents": documents})
        command = {"aggregate": "c", "pipeline": group, "cursor": {}, "allowDiskUse": allows_disk}
        (result,) = (await deployment.run(command))["cursor"]["firstBatch"]
        assert sorted(result["a"]) == sorted(values)

    on_deployment(scenario, shards)


@pytest.mark.long
def test_a_spilled_find_decodes_few_large_documents_at_a_time():
    points = [{"x": n, "y": n} for n in range(9000)]

    async def scenario(deployment):
        for n in range(460):
            await deployment.run({"insert": "c", "documents": [{"k": -n, "a": points}]})
        tracemalloc.start()
        try:
            reply = await deployment.run({"find": "c", "sort": {"k": 1}, "batchSize": 1})
            assert tracemalloc.get_traced_memory()[1] < 200e6
        finally:
            tracemalloc.stop()
        assert reply["cursor"]["firstBatch"][0]["k"] == -459

    on_deployment(scenario)


def test_a_long_array_keeps_its_indexes_across_slices(db):
    db.c.insert_one({"d": {"a": list(range(30_000))}})
    unwind = {"$unwind": {"path": "$d.a", "includeArrayIndex": "i"}}
    equal = {"$match": {"$expr": {"$eq": ["$i", "$d.a"]}}}
    assert db.c.aggregate([unwind, equal, {"$count": "n"}]).next() == {"n": 30_000}


@pytest.mark.long
def test_a_graph_search_yields():
    search = {"from": "f", "startWith": 0, "connectFromField": "n", "connectToField": "k"}
    pipeline = [{"$graphLookup": {**search, "as": "j"}}, {"$project": {"n": {"$size": "$j"}}}]
    command = {"aggregate": "c", "pipeline": pipeline, "cursor": {}}

    async def scenario(deployment):
        await deployment.run({"insert": "c", "documents": [{"_id": n} for n in range(20)]})
        await deployment.run(command)  # imports the stages
        chain = [{"k": n, "n": n + 1} for n in range(1000)]
        await deployment.run({"insert": "f", "documents": chain})
        work = await deployment.work_of(command)
        assert work.longest < work.total / 4

    on_deployment(scenario)
