"""Concurrent DDL commands return results that some serial order would produce."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from support.slices import size

THREADS = 16
ROUNDS = size(2, 6)
Step = Callable[[Any], Any]


def command(name: str, **options: Any) -> Step:
    return lambda db: db.command(name, "c", **options)


def indexes(*specs: dict[str, Any]) -> Step:
    return command("createIndexes", indexes=list(specs))


def rename(source: str, target: str, **options: Any) -> Step:
    return lambda db: db.client.admin.command(
        "renameCollection", f"{db.name}.{source}", to=f"{db.name}.{target}", **options
    )


CREATE = command("create")
CAPPED = command("create", capped=True, size=4096)
INSERT: Step = lambda db: db.c.insert_one({"a": 1})  # noqa: E731
UPSERT: Step = lambda db: db.c.update_one({"_id": 1}, {"$inc": {"n": 1}}, upsert=True)  # noqa: E731
DROP, DROP_DATABASE = command("drop"), lambda db: db.command("dropDatabase")
A = {"key": {"a": 1}, "name": "a_1"}
B = {"key": {"b": 1}, "name": "b_1"}
RACES: dict[str, tuple[list[Step], set[int]]] = {
    "the same collection": ([CREATE], set()),
    "the same time-series collection": (
        [command("create", timeseries={"timeField": "t", "metaField": "m"})],
        set(),
    ),
    "the same view": ([command("create", viewOn="z", pipeline=[])], set()),
    "different collections": ([CREATE, CAPPED], {48}),
    "a collection, and writes that make it": ([CREATE, INSERT, UPSERT], set()),
    "a collection, dropped": ([CREATE, DROP, INSERT], set()),
    "a time-series collection, dropped": (
        [command("create", timeseries={"timeField": "t", "metaField": "m"}), DROP],
        set(),
    ),
    "the same index": ([indexes(A), indexes(A, B), INSERT], set()),
    "an index of a collection that is dropped": ([indexes(A), DROP], set()),
    "a database, dropped": ([CREATE, INSERT, DROP_DATABASE], set()),
    "another name": ([CREATE, rename("c", "d"), rename("c", "d", dropTarget=True)], {26, 48}),
}


@pytest.mark.long
@pytest.mark.parametrize("place", ["db", "member_db"])
@pytest.mark.parametrize("race", RACES)
def test_race(race: str, place: str, request: pytest.FixtureRequest) -> None:
    steps, allowed = RACES[race]
    db = request.getfixturevalue(place)
    for _ in range(ROUNDS):
        codes = at_once(db, steps)
        assert set(codes) <= {0, *allowed}
        assert codes[0]
        db.client.drop_database(db.name)


def at_once(db: Any, steps: list[Step]) -> Counter[int]:
    """Run the steps in many threads that start together, and count the reply codes."""
    begin = Barrier(THREADS)

    def take(number: int) -> int:
        begin.wait()
        try:
            steps[number % len(steps)](own)
        except OperationFailure as error:
            return error.code or -1
        return 0

    # Retries are disabled so that the driver does not hide any error.
    with (
        MongoClient(*db.client.address, retryWrites=False, directConnection=True) as client,
        ThreadPoolExecutor(THREADS) as pool,
    ):
        own = client[db.name]
        return Counter(pool.map(take, range(THREADS)))


@pytest.mark.long
@pytest.mark.parametrize("place", ["db", "member_db"])
def test_failed_builds_keep_an_acknowledged_index(
    place: str, request: pytest.FixtureRequest
) -> None:
    db = request.getfixturevalue(place)
    for _ in range(ROUNDS):
        db.c.insert_many([{"a": n, "twice": 1} for n in range(50)])
        unique = {"key": {"twice": 1}, "name": "twice_1", "unique": True}
        codes = at_once(db, [indexes(A), indexes(A, unique), indexes({**A, "unique": True})])
        assert set(codes) <= {0, 86, 11000}
        assert set(db.c.index_information()) == {"_id_", "a_1"}
        db.c.drop()


def test_changes_of_options_do_not_undo_each_other(member_db: Any) -> None:
    member_db.create_collection("c")
    settings = {
        "validator": {"a": 1},
        "validationLevel": "moderate",
        "validationAction": "warn",
        "changeStreamPreAndPostImages": {"enabled": True},
    }
    steps = [command("collMod", **{name: value}) for name, value in settings.items()]
    assert at_once(member_db, steps) == {0: THREADS}
    assert member_db.c.options() == settings
