"""Concurrent DDL on sharded collections returns results that some serial order would produce."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from typing import Any

import pymongo
import pytest
from pymongo.errors import BulkWriteError, OperationFailure

from support.slices import size

THREADS = 12
ROUNDS = size(1, 3)
Step = Callable[[Any], Any]


def shard(db: Any) -> None:
    db.client.admin.command("shardCollection", f"{db.name}.c", key={"_id": "hashed"})


def command(name: str, **options: Any) -> Step:
    return lambda db: db.command(name, "c", **options)


def indexes(*specs: dict[str, Any]) -> Step:
    return command("createIndexes", indexes=list(specs))


def merge(db: Any) -> None:
    db.s.aggregate([{"$merge": "c"}])


def insert_many(db: Any) -> None:
    db.c.insert_many([{"a": n} for n in range(100)])


A = {"key": {"a": 1}, "name": "a_1"}
RACES: dict[str, tuple[list[Step], set[int]]] = {
    "sharding": ([shard], set()),
    "there": ([command("create"), insert_many], set()),
    # InvalidOptions (72): documents were inserted first, and the key has no index
    "sharding_and_dropping": ([shard, command("drop"), command("create"), insert_many], {72}),
    "writing_and_dropping": ([insert_many, merge, command("drop")], set()),
    "indexing_and_dropping": ([indexes(A), command("drop")], set()),
}


@pytest.mark.long
@pytest.mark.parametrize("race", RACES)
def test_race(race: str, db: Any) -> None:
    steps, allowed = RACES[race]
    for _ in range(ROUNDS):
        db.s.insert_many([{"_id": n} for n in range(10)])
        shard(db)
        codes = at_once(db, steps)
        assert set(codes) <= {0, *allowed}
        db.client.drop_database(db.name)


@pytest.mark.long
def test_failed_builds_keep_an_acknowledged_index(db: Any) -> None:
    for _ in range(ROUNDS):
        shard(db)
        db.c.insert_many([{"_id": n, "a": n, "bad": [1], "worse": [1]} for n in range(5)])
        refused = {"key": {"bad": 1, "worse": 1}, "name": "parallel"}
        codes = at_once(db, [indexes(A), indexes(A, refused)])
        assert set(codes) == {0, 171}
        shown = Counter(row["name"] for row in db.c.aggregate([{"$indexStats": {}}]))
        assert shown["a_1"] == shown["_id_"]
        assert "parallel" not in shown
        db.c.drop()


def at_once(db: Any, steps: list[Step]) -> Counter[int]:
    """Run the steps in many threads that start together, and count the reply codes."""
    begin = Barrier(THREADS)

    def take(number: int) -> int:
        begin.wait()
        try:
            steps[number % len(steps)](own)
        except BulkWriteError as error:
            return int(error.details["writeErrors"][0]["code"])
        except OperationFailure as error:
            return error.code or -1
        return 0

    with (
        pymongo.MongoClient(*db.client.address, retryWrites=False) as client,
        ThreadPoolExecutor(THREADS) as pool,
    ):
        own = client[db.name]
        return Counter(pool.map(take, range(THREADS)))
