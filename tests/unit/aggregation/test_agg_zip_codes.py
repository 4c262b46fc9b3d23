"""Pipelines on real ZIP codes, checked against plain Python.

The number of parcels is invented: it is derived from the ZIP code.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Any

import pytest
import zipcodes

from support.agg_kit import Case, cut, run_case, run_split

Doc = dict[str, Any]


@pytest.fixture(scope="module")
def zips() -> list[Doc]:
    records: dict[str, Doc] = {}
    for one in zipcodes.list_all():
        code = one["zip_code"]
        records.setdefault(code, {
            "_id": code,
            "city": one["city"].upper(),
            "loc": [float(one["long"] or 0), float(one["lat"] or 0)],
            "parcels": int(code) * 7919 % 50_021,
            "state": one["state"],
        })  # fmt: skip
    return list(records.values())


def both(zips: list[Doc], pipeline: list[Doc]) -> list[Doc]:
    """Run a pipeline whole and over three shards; both must agree."""
    one = Case("zip", zips, pipeline, [])
    whole = run_case(one, batch=256)
    assert run_split(one, cut(zips, 3)) == whole
    return whole


@pytest.mark.long
def test_a_filter_on_grouped_sums(zips: list[Doc]) -> None:
    pipeline = [
        {"$group": {"_id": {"$substrCP": ["$_id", 0, 3]}, "n": {"$sum": "$parcels"}}},
        {"$match": {"n": {"$lt": 100_000}}},
    ]
    expected: dict[str, int] = defaultdict(int)
    for one in zips:
        expected[one["_id"][:3]] += one["parcels"]
    found = {doc["_id"]: doc["n"] for doc in both(zips, pipeline)}
    assert found == {prefix: n for prefix, n in expected.items() if n < 100_000}
    assert len(found) > 5


@pytest.mark.long
def test_groups_of_sorted_groups(zips: list[Doc]) -> None:
    key = {"region": {"$substrCP": ["$_id", 0, 1]}, "name": "$city"}
    ends = {"rare": {"$first": "$_id.name"}, "common": {"$last": "$_id.name"}}
    pipeline = [
        {"$group": {"_id": key, "codes": {"$sum": 1}}},
        {"$sort": {"codes": 1, "_id": 1}},
        {"$group": {"_id": "$_id.region", "mean": {"$avg": "$codes"}, **ends}},
        {"$project": {"summary": ["$rare", "$common", "$mean"]}},
    ]
    regions: dict[str, Counter[str]] = defaultdict(Counter)
    for one in zips:
        regions[one["_id"][0]][one["city"]] += 1
    expected = {}
    for region, names in regions.items():
        ordered = sorted((codes, name) for name, codes in names.items())
        expected[region] = [ordered[0][1], ordered[-1][1], names.total() / len(names)]
    assert {doc["_id"]: doc["summary"] for doc in both(zips, pipeline)} == expected


@pytest.mark.long
def test_cities_with_most_codes(zips: list[Doc]) -> None:
    pipeline = [
        {"$match": {"state": {"$in": ["NY", "CA", "TX"]}}},
        {"$sortByCount": {"$concat": ["$city", ", ", "$state"]}},
        {"$match": {"count": {"$gt": 40}}},
        {"$sort": {"count": -1, "_id": 1}},
    ]
    counts: dict[str, int] = defaultdict(int)
    for one in zips:
        if one["state"] in ("NY", "CA", "TX"):
            counts[f"{one['city']}, {one['state']}"] += 1
    expected = sorted(((-n, city) for city, n in counts.items() if n > 40))
    assert [(-doc["count"], doc["_id"]) for doc in both(zips, pipeline)] == expected


@pytest.mark.long
def test_latitudes_in_buckets(zips: list[Doc]) -> None:
    lat = {"$arrayElemAt": ["$loc", 1]}
    pipeline = [{"$bucket": {"groupBy": lat, "boundaries": [0, 30, 40, 50], "default": "other"}}]
    counts: dict[Any, int] = defaultdict(int)
    for one in zips:
        north = one["loc"][1]
        edge: Any = next((low for low in (40, 30, 0) if low <= north < 50), "other")
        counts[edge] += 1
    assert {doc["_id"]: doc["count"] for doc in both(zips, pipeline)} == counts


@pytest.mark.long
def test_running_totals_and_ranks(zips: list[Doc]) -> None:
    pipeline = [
        {"$match": {"state": "VT"}},
        {"$setWindowFields": {
            "sortBy": {"_id": 1},
            "output": {
                "total": {"$sum": "$parcels", "window": {"documents": ["unbounded", "current"]}},
                "near": {"$avg": "$parcels", "window": {"documents": [-2, 2]}}}}},
        {"$project": {"total": 1, "near": 1}},
    ]  # fmt: skip
    vermont = sorted((one for one in zips if one["state"] == "VT"), key=lambda one: one["_id"])
    sums = [one["parcels"] for one in vermont]
    found = both(zips, pipeline)
    assert [doc["total"] for doc in found] == [sum(sums[: n + 1]) for n in range(len(sums))]
    near = [sums[max(0, n - 2) : n + 3] for n in range(len(sums))]
    assert [doc["near"] for doc in found] == [sum(some) / len(some) for some in near]


@pytest.mark.long
def test_join_with_states(zips: list[Doc]) -> None:
    names = [{"_id": "VT", "name": "Vermont"}, {"_id": "RI", "name": "Rhode Island"}]
    pipeline = [
        {"$match": {"state": {"$in": ["VT", "RI"]}}},
        {"$lookup": {"from": "states", "localField": "state", "foreignField": "_id", "as": "s"}},
        {"$unwind": "$s"},
        {"$group": {"_id": "$s.name", "n": {"$sum": 1}, "max": {"$max": "$parcels"}}},
        {"$sort": {"_id": 1}},
    ]
    found = run_case(Case("zip", zips, pipeline, [], {"states": names}), batch=256)
    for doc, state in zip(found, ("RI", "VT"), strict=True):
        sums = [one["parcels"] for one in zips if one["state"] == state]
        assert (doc["n"], doc["max"]) == (len(sums), max(sums))
