"""DDL stress test: 16 clients change a few namespaces and get only replies that MongoDB gives."""

from __future__ import annotations

import os
import random
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

CLIENTS = 16
SECONDS = float(os.environ.get("PSDB_CHANGES_SECONDS", "2"))
SEED = int(os.environ.get("PSDB_CHANGES_SEED", "1"))
NAMES = ("a", "b", "c")
GIVEN_UP = 249
"""The error of a router, as of mongos, when a database is dropped during every attempt."""
Change = Callable[[Any, random.Random], Any]


def index(rng: random.Random) -> dict[str, Any]:
    field = rng.choice("xyz")
    return {"key": {field: 1}, "name": f"{field}_1", "unique": field == "z"}


def rename(db: Any, rng: random.Random) -> Any:
    source, target = rng.choice(NAMES), rng.choice(NAMES)
    return db.client.admin.command(
        "renameCollection",
        f"{db.name}.{source}",
        to=f"{db.name}.{target}",
        dropTarget=rng.random() < 0.5,
    )


def on_one(name: str, **options: Any) -> Change:
    return lambda db, rng: db.command(name, rng.choice(NAMES), **options)


CHANGES: dict[str, tuple[Change, set[int]]] = {
    "collMod": (on_one("collMod", validationLevel="moderate"), {26, 72}),
    "create": (on_one("create"), {48}),
    "create a view": (on_one("create", viewOn="z"), {48}),
    "create capped": (on_one("create", capped=True, size=4096), {48}),
    "createIndexes": (
        lambda db, rng: db.command("createIndexes", rng.choice(NAMES), indexes=[index(rng)]),
        {26, 166, 276, 11000},
    ),
    "drop": (on_one("drop"), set()),
    "dropDatabase": (lambda db, _rng: db.command("dropDatabase"), set()),
    "dropIndexes": (on_one("dropIndexes", index="*"), {26, 166}),
    "insert": (lambda db, rng: db[rng.choice(NAMES)].insert_one({"x": [1, 2]}), {166, 11000}),
    "listIndexes": (lambda db, rng: list(db[rng.choice(NAMES)].list_indexes()), {166}),
    "rename": (rename, {20, 26, 48, 166}),
}
"""Each change and its allowed error codes, by name."""


def change_for(seconds: float, address: Any, name: str) -> dict[str, Counter[int]]:
    """Run changes from all clients, and count the reply codes by kind of change."""
    end = time.monotonic() + seconds
    # Retries are disabled so that the driver does not hide any error.
    with MongoClient(
        *address, retryWrites=False, retryReads=False, directConnection=True
    ) as client:

        def work(number: int) -> dict[str, Counter[int]]:
            rng = random.Random(SEED * CLIENTS + number)
            found = defaultdict[str, Counter[int]](Counter)
            while time.monotonic() < end:
                kind = rng.choice(list(CHANGES))
                try:
                    CHANGES[kind][0](client[name], rng)
                except OperationFailure as error:
                    found[kind][error.code or -1] += 1
                else:
                    found[kind][0] += 1
            return found

        total: dict[str, Counter[int]] = {kind: Counter() for kind in CHANGES}
        with ThreadPoolExecutor(CLIENTS) as pool:
            for found in pool.map(work, range(CLIENTS)):
                for kind, codes in found.items():
                    total[kind] += codes
        return total


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 60)
@pytest.mark.parametrize("place", ["db", "member_db"])
def test_concurrent_ddl_returns_only_mongodb_replies(
    place: str, request: pytest.FixtureRequest
) -> None:
    db = request.getfixturevalue(place)
    total = change_for(SECONDS, db.client.address, db.name)
    odd = {kind: set(codes) - {0, GIVEN_UP, *CHANGES[kind][1]} for kind, codes in total.items()}
    assert not any(odd.values()), odd
    assert total["create"][0]
    db.command("create", "after")
    db.after.insert_one({"_id": 1})
    assert db.after.count_documents({}) == 1
