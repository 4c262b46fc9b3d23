"""A batch insert gives a wildcard index the keys of single inserts, also without `_id`."""

from __future__ import annotations

import random

import pytest

pytestmark = pytest.mark.long

SCALARS = [0, 1, -1, 2.5, "", "a", None, True]


def _value(rng, depth):
    kind = rng.randrange(3) if depth else 2
    if kind == 0:
        return {name: _value(rng, depth - 1) for name in "bc" if rng.random() < 0.7}
    if kind == 1:
        return [_value(rng, depth - 1) for _ in range(rng.randrange(3))]
    return rng.choice(SCALARS)


def _scan(collection, path, value):
    """Return the matches of an index scan, and the number of keys that it reads."""
    cursor = collection.find({path: value}, {"_id": 0}, hint="w")
    return list(cursor), cursor.explain()["executionStats"]["totalKeysExamined"]


@pytest.mark.parametrize("key", ["$**", "a.$**"])
@pytest.mark.parametrize("has_ids", [True, False])
def test_a_batch_is_indexed_like_single_inserts(db, key, has_ids):
    rng = random.Random(1)
    documents = [({"_id": n} if has_ids else {}) | {"a": _value(rng, 3)} for n in range(40)]
    for collection in (db.batch, db.single):
        collection.create_index(key, name="w")
    db.command("insert", "batch", documents=documents)
    for document in documents:
        db.command("insert", "single", documents=[document])
    batch, single = (db.command("validate", name) for name in ("batch", "single"))
    assert batch["valid"]
    assert batch["keysPerIndex"] == single["keysPerIndex"]
    assert batch["keysPerIndex"]["_id_"] == len(documents)
    assert all(next(iter(document)) == "_id" for document in db.batch.find())
    for path in ("a", "a.b", "a.c", "a.b.c"):
        for value in ({"$gte": -1}, {"$gte": ""}, True):
            assert _scan(db.batch, path, value) == _scan(db.single, path, value)
