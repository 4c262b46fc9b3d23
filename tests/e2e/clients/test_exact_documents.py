"""Cold reads of a large collection in which some documents need the exact form."""

import math
import shutil

import bson
import pytest

import psdb

pytestmark = pytest.mark.long
VALUES = [1.5, math.nan, -math.nan, bson.DBRef("c", 1, note="x"), {"$date": "today"}]
DOCUMENTS = [{"_id": n, "v": VALUES[n % 5], "group": n % 3, "z": -n} for n in range(12_000)]


def test_the_answers_with_and_without_blocks(tmp_path):
    with psdb.open(tmp_path) as client:
        client.test.c.insert_many(DOCUMENTS)
    expected = [bson.encode(one) for one in DOCUMENTS if one["group"] == 1]
    for _ in range(2):
        with psdb.open(tmp_path) as client:
            c = client.test.c
            groups = c.aggregate([{"$sortByCount": "$group"}])
            assert {one["_id"]: one["count"] for one in groups} == dict.fromkeys(range(3), 4000)
            found = c.find({"group": 1}).hint(c.create_index([("z", -1)]))
            assert list(map(bson.encode, found)) == expected
            assert client.test.command("validate", "c", full=True)["valid"]
        shutil.rmtree(tmp_path / "shard0" / "derived")
