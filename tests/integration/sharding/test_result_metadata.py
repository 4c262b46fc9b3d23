"""Sort keys, scores and generated values of results that a router merges."""

from __future__ import annotations

from typing import Any


def test_a_merged_find_has_the_metadata_of_the_shards(parts):
    def find(projection=None, **options):
        return list(parts.find({}, projection, sort=[("kg", -1)], hint="z_1", **options))

    expected = {"sortKey": [[7], [3]], "recordId": [1, 1], "indexKey": [{"z": 9}, {"z": 1}]}
    for kind, values in expected.items():
        assert find({"_id": 0, "z": 1, "m": {"$meta": kind}}) == [
            {"z": z, "m": value} for z, value in zip((9, 1), values, strict=True)
        ]
    assert find(return_key=True) == [{"z": 9}, {"z": 1}]
    assert find({"_id": 1}, show_record_id=True) == [{"_id": n, "$recordId": 1} for n in (2, 1)]


def test_sort_keys_and_random_values_reach_later_stages(spread: Any) -> None:
    key = {"$project": {"k": {"$meta": "sortKey"}}}
    rows = spread.aggregate([{"$sort": {"a": 1}}, {"$limit": 3}, key])
    assert [row["k"] for row in rows] == [[-19], [-18], [-17]]
    rows = spread.aggregate([{"$sample": {"size": 5}}, {"$project": {"r": {"$meta": "randVal"}}}])
    values = [row["r"] for row in rows]
    assert values == sorted(values, reverse=True)


def test_the_router_generates_identifiers(spread: Any) -> None:
    stages = [{"$group": {"_id": "$a"}}, {"$set": {"u": {"$createUUID": {}}}}]
    assert len({row["u"] for row in spread.aggregate(stages)}) == 20


def test_automatic_buckets_read_metadata(spread: Any) -> None:
    key = {"$first": {"$meta": "sortKey"}}
    buckets = {"groupBy": key, "buckets": 2, "output": {"keys": {"$push": key}}}
    rows = spread.aggregate([{"$sort": {"a": 1}}, {"$limit": 4}, {"$bucketAuto": buckets}])
    assert list(rows) == [
        {"_id": {"min": -19, "max": -17}, "keys": [-19, -18]},
        {"_id": {"min": -17, "max": -16}, "keys": [-17, -16]},
    ]
