"""The requests with which connectors divide a collection. The values are those of mongos 8.3."""

import pytest
from bson import Int64, MinKey

from support.errors import code_of


def test_a_hashed_chunk_is_read_by_its_bounds(db):
    db.client.admin.command("shardCollection", db.c.full_name, key={"k": "hashed"})
    db.c.insert_many({"_id": n, "k": n} for n in range(10))

    def lower_half(query):
        cursor = db.c.find(query, {"k": 1, "_id": 0}).hint({"k": "hashed"}).sort("k")
        return [row["k"] for row in cursor.min([("k", MinKey())]).max([("k", Int64(0))])]

    assert lower_half({}) == [3, 6, 8]
    assert lower_half({"k": {"$gt": 3}}) == [6, 8]
    assert code_of(db.command, "splitVector", db.c.full_name, keyPattern={"_id": 1}) == 72


@pytest.mark.long
def test_split_vector(db):
    db.c.insert_many({"_id": n, "pad": "x" * 5000} for n in range(2000))

    def keys(on=db, **options):
        reply = on.command({"splitVector": db.c.full_name, "keyPattern": {"_id": 1}, **options})
        return [key["_id"] for key in reply["splitKeys"]]

    middle = {"min": {"_id": 500}, "max": {"_id": 1500}}
    assert keys(maxChunkSize=1, **middle) == list(range(604, 1445, 105))
    assert keys(maxChunkSize=9) == [939, 1879]
    assert keys(maxChunkSize=10) == []
    assert keys(force=True) == keys(force=True, **middle) == [1000]
    assert keys(maxChunkSize=4, maxChunkObjects=300, maxSplitPoints=2) == [300, 601]
    assert code_of(keys) == code_of(keys, maxChunkSizeBytes=400) == 72
    assert code_of(keys, maxChunkSize=1, min={"_id": 5}) == 8
    assert code_of(keys, maxChunkSize=1, keyPattern={"q": 1}) == 27
    assert code_of(keys, db.client.admin, maxChunkSize=1) == 20
