"""A shard asks the router to resolve a view. That must not abort the transaction."""

import pytest


@pytest.mark.parametrize("writes_first", [False, True])
def test_a_view_of_a_sharded_collection(db, writes_first):
    db.client.admin.command("shardCollection", db.c.full_name, key={"_id": "hashed"})
    db.c.insert_many({"_id": n} for n in range(10))
    db.create_collection("v", viewOn="c", pipeline=[{"$match": {"_id": {"$gte": 5}}}])
    db.plain.insert_one({"_id": 7})
    join = {"$lookup": {"from": "v", "localField": "_id", "foreignField": "_id", "as": "j"}}
    with db.client.start_session() as session, session.start_transaction():
        if writes_first:
            db.c.insert_many([{"_id": n} for n in range(10, 20)], session=session)
        expected = list(range(5, 20 if writes_first else 10))
        assert [row["_id"] for row in db.v.find(session=session).sort("_id")] == expected
        assert sum(len(row["j"]) for row in db.c.aggregate([join], session=session)) == len(
            expected
        )
        assert next(db.plain.aggregate([join], session=session))["j"] == [{"_id": 7}]
        db.c.insert_one({"_id": 99}, session=session)
    assert db.v.count_documents({}) == len(expected) + 1
