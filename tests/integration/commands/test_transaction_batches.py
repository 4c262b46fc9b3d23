"""Batches of writes in a transaction, and beside one."""

from __future__ import annotations

import random
from contextlib import nullcontext

import pytest
from pymongo.errors import BulkWriteError, ExecutionTimeout, OperationFailure

from support.slices import sample

INDEXES = [("k", {}), ("tags", {}), ("u", {"unique": True}), ("sub.$**", {})]
UPDATES = [
    {"$inc": {"n": 1}},
    {"$inc": {"k": 1}},
    {"$max": {"k": 3}},
    {"$inc": {"sub.x": 1}},
    {"$inc": {"u": 1_000_000}},
    {"$push": {"tags": 3}},
    {"$set": {"n": float("inf")}},
    {"$unset": {"sub": 1}},
    [{"$set": {"k": {"$add": ["$k", 1]}}}],
]


def history(db, seed, *, in_transaction):
    """Return the replies to random statements, the final documents and the change events."""
    rng, seen = random.Random(seed), []
    # The first has documents that are patched, and the commit of the last is planned in slices.
    size, padding, steps = [(6, 10_000, 25), (40, 0, 25), (600, 0, 8)][seed % 3]
    options = {"changeStreamPreAndPostImages": {"enabled": True}} if seed % 4 == 3 else {}
    things = db.create_collection("c", **options)
    for key, flags in rng.sample(INDEXES, 2):
        things.create_index(key, **flags)

    def new(first):
        fields = {"pad": "x" * padding, "n": 0, "sub": {"x": 0}}
        ids = range(first, first + size)
        return [{"_id": i, "k": i % 5, "u": i, "tags": [i % 3]} | fields for i in ids]

    things.insert_many(new(0))
    with things.watch() as stream, db.client.start_session() as s:
        with s.start_transaction() if in_transaction else nullcontext():
            for step in range(1, steps):
                query = rng.choice([{}, {"k": rng.randrange(5)}, {"tags": rng.randrange(4)}])
                if step % 8 == 2:
                    things.insert_many(new(step * size), session=s)
                elif step % 8 == 6:
                    seen.append(
                        things.delete_many({"k": rng.randrange(5)}, session=s).raw_result["n"]
                    )
                else:
                    result = things.update_many(query, rng.choice(UPDATES), session=s)
                    seen.append((result.matched_count, result.modified_count))
                seen.append(sorted(things.distinct("_id", query, session=s)))
        seen += things.find()
        assert db.command("validate", "c")["valid"]
        things.drop()
        events = [event for event in stream if "documentKey" in event]
    # A statement may take its matches in any order.
    events.sort(key=lambda event: event["documentKey"]["_id"])
    return seen, [(one["operationType"], one.get("updateDescription")) for one in events]


@pytest.mark.sweep("0")
@pytest.mark.parametrize("seed", sample(range(12), 3))
def test_a_transaction_has_the_effects_of_its_statements(db, seed):
    assert history(db, seed, in_transaction=True) == history(db, seed, in_transaction=False)


@pytest.mark.parametrize("duplicate", [{"_id": 3, "u": 99}, {"_id": 99, "u": 3}, {"_id": -1}])
def test_a_duplicate_within_a_batch_is_reported_at_its_position(db, duplicate):
    db.c.create_index("u", unique=True)
    db.c.insert_one({"_id": -1, "u": -1})
    documents = [{"_id": n, "u": n} for n in range(20)]
    documents.insert(12, duplicate)
    with db.client.start_session() as session:
        session.start_transaction()
        with pytest.raises(BulkWriteError) as caught:
            db.c.insert_many(documents, session=session)
    (error,) = caught.value.details["writeErrors"]
    assert (error["code"], error["index"], caught.value.details["nInserted"]) == (11000, 12, 12)
    assert db.c.count_documents({}) == 1


@pytest.mark.long
@pytest.mark.parametrize("count", [10, 100])
def test_batches_respect_the_write_intents_of_another_transaction(db, count):
    db.c.create_index("u", unique=True)
    db.c.insert_many({"_id": n, "u": n, "n": 0} for n in range(count + 1))
    others = {"_id": {"$lt": count}}

    def attempt(command, statement):
        reply = db.command({command: "c", f"{command}s": [statement], "maxTimeMS": 100})
        if "writeErrors" in reply:
            raise ExecutionTimeout("", reply["writeErrors"][0]["code"])

    with db.client.start_session() as holder, db.client.start_session() as rival:
        holder.start_transaction()
        db.c.update_one({"_id": count}, {"$set": {"u": 1000}}, session=holder)
        assert db.c.update_many(others, {"$inc": {"n": 1}}).modified_count == count
        rival.start_transaction()
        with pytest.raises(OperationFailure) as conflict:
            db.c.update_many({}, {"$inc": {"n": 1}}, session=rival)
        assert conflict.value.code == 112
        last = {"_id": {"$gte": count - 5}}
        for command, statement in [
            ("update", {"q": others, "u": {"$inc": {"u": 1000}}, "multi": True}),
            ("update", {"q": last, "u": {"$set": {"m": 1}}, "multi": True}),
            ("delete", {"q": last, "limit": 0}),
        ]:
            with pytest.raises(ExecutionTimeout) as waited:
                attempt(command, statement)
            assert waited.value.code == 50
        holder.commit_transaction()
    assert db.c.find_one({"u": 1000}) == {"_id": count, "u": 1000, "n": 0}
    assert db.command("validate", "c")["valid"]
