"""Large results: batching, time limits, and fairness to other clients."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import ExecutionTimeout, OperationFailure

from support.servers import Server
from support.slices import sample

Coll = Collection[dict[str, Any]]
COUNT, MEGABYTES = 24, 2
# Small in the server's memory, where the copies are shared; many megabytes when encoded.
EXPLODE: list[dict[str, Any]] = [
    {
        "$lookup": {
            "from": "numbers",
            "as": "j",
            "pipeline": [{"$lookup": {"from": "numbers", "pipeline": [], "as": "k"}}],
        }
    }
]


@pytest.fixture(scope="module")
def big(server: Server) -> Iterator[Coll]:
    with MongoClient(server.uri) as client:
        coll = client.large.c
        coll.insert_many({"_id": i, "x": "x" * MEGABYTES * 2**20, "y": i} for i in range(COUNT))
        yield coll
        coll.drop()


@pytest.fixture(scope="module")
def numbers(big: Coll) -> Coll:
    coll = big.database.numbers
    coll.insert_many({"_id": i, "x": i} for i in range(200))
    return coll


@pytest.mark.long
@pytest.mark.parametrize(
    "batch_size", [0, *(pytest.param(size, marks=pytest.mark.long) for size in (2, 1000))]
)
@pytest.mark.parametrize("projection", sample([None, {"x": 1}, {"y": 0}]))
def test_no_document_is_lost_between_large_batches(
    big: Coll, batch_size: int, projection: Any
) -> None:
    cursor = big.find({}, projection, batch_size=batch_size)
    assert [row["_id"] for row in cursor] == list(range(COUNT))
    limited = big.find({}, projection, batch_size=batch_size, sort={"_id": -1}).skip(3).limit(11)
    assert [row["_id"] for row in limited] == list(range(COUNT - 4, COUNT - 15, -1))
    if projection is not None:
        rows = big.aggregate([{"$project": projection}], batchSize=batch_size or 101)
        assert [row["_id"] for row in rows] == list(range(COUNT))


@pytest.mark.long
def test_a_result_no_reply_can_hold_is_an_error(big: Coll) -> None:
    with pytest.raises(OperationFailure) as caught:
        big.aggregate(
            [{"$match": {"y": {"$lt": 9}}}, {"$group": {"_id": None, "all": {"$push": "$x"}}}]
        )
    assert caught.value.code == 10334


@pytest.mark.long
def test_others_are_served_while_a_result_explodes(numbers: Coll, server: Server) -> None:
    pings = 0
    begun, done = threading.Event(), threading.Event()

    def ping() -> None:
        nonlocal pings
        with MongoClient(server.uri) as other:
            while not done.is_set():
                other.admin.command("ping")
                pings += 1
                begun.set()

    pinger = threading.Thread(target=ping)
    pinger.start()
    begun.wait()
    before = pings
    cursor = numbers.aggregate(EXPLODE)  # more than a megabyte for each document
    served = pings - before
    done.set()
    pinger.join()
    assert len(next(cursor)["j"]) == 200
    cursor.close()
    assert served >= 8, "the server stood still while it encoded a whole batch"


@pytest.mark.long
def test_the_time_limit_holds_for_all_batches_together(numbers: Coll) -> None:
    # Each batch takes far less than the limit, and all of them far more.
    repeated = [{"$set": {"copy": {"$range": [0, 1000]}}}, {"$unwind": "$copy"}, *EXPLODE]
    with pytest.raises(ExecutionTimeout) as caught:
        for _ in numbers.aggregate_raw_batches(repeated, maxTimeMS=300, batchSize=1):
            pass
    assert caught.value.code == 50


def multiplying(count: int) -> dict[str, list[dict[str, Any]]]:
    """Return pipelines that hold the text `s` at least `count` times; `a` has as many elements."""
    names, nested = [f"f{n}" for n in range(count)], {"$set": {"a.x": "$s"}}
    zipped = {"inputs": ["$a", []], "useLongestLength": True, "defaults": [0, "$s"]}
    return {
        "fields": [{"$project": dict.fromkeys(names, "$s")}],
        "elements": [nested],
        "$map": [{"$set": {"a": {"$map": {"input": "$a", "in": {"n": 1, "s": "$s"}}}}}],
        "$zip": [{"$set": {"a": {"$zip": zipped}}}],
        "$concatArrays": [{"$set": {"a": {"$concatArrays": [["$s"]] * count}}}],
        "$group": [{"$group": {"_id": "$_id", **{name: {"$first": "$s"} for name in names}}}],
        "windows": [{"$setWindowFields": {"output": {name: {"$max": "$s"} for name in names}}}],
        "$sort": [nested, {"$sort": {"a.n": 1}}],
        "$out": [nested, {"$out": "copies"}],
        "$merge": [nested, {"$merge": "copies"}],
    }


@pytest.mark.parametrize(("count", "code"), [(17, 10334), (200, 13548)])
def test_a_result_that_repeats_a_value_is_refused(big: Coll, count: int, code: int) -> None:
    coll = big.database[f"repeated{count}"]
    coll.insert_one({"_id": 1, "a": [{"n": 0}] * count, "s": "x" * 2**20})
    commands = {
        name: {"aggregate": coll.name, "pipeline": stages, "cursor": {}}
        for name, stages in multiplying(count).items()
    }
    commands["find"] = {"find": coll.name, "projection": {"a.x": "$s"}}
    commands["findAndModify"] = {
        "findAndModify": coll.name,
        "remove": True,
        "fields": {"a.x": "$s"},
    }
    codes = {
        name: coll.database.command(each, check=False).get("code")
        for name, each in commands.items()
    }
    assert codes == dict.fromkeys(commands, code)


@pytest.mark.long
@pytest.mark.parametrize(
    "stage",
    [
        {"$group": {"_id": "$a"}},
        {"$group": {"_id": "$$ROOT"}},
        {"$bucketAuto": {"groupBy": "$a", "buckets": 2}},
        {"$lookup": {"from": "keyed", "localField": "o", "foreignField": "k", "as": "j"}},
    ],
    ids=["array", "object", "$bucketAuto", "$lookup"],
)
def test_a_key_that_repeats_a_value_is_refused(db: Any, stage: dict[str, Any]) -> None:
    def count(copies: int) -> dict[str, Any]:
        document = {"a": [{"n": 0}] * copies, "s": "x" * 2**20}
        db.keyed.replace_one({}, document, upsert=True)
        stages = [{"$set": {"a.x": "$s"}}, {"$set": {"o.a": "$a"}}, stage, {"$count": "n"}]
        return db.command("aggregate", "keyed", pipeline=stages, cursor={}, check=False)

    assert count(3)["cursor"]["firstBatch"] == [{"n": 1}]
    assert count(400)["code"] == 13548
