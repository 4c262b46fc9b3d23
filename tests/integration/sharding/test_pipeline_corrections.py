"""Pipeline and time-series behavior that must also hold for sharded collections."""

from __future__ import annotations

import datetime
from typing import Any

import pytest

from support.errors import code_of


@pytest.fixture
def spread(db: Any) -> Any:
    db.client.admin.command("shardCollection", db.spread.full_name, key={"_id": "hashed"})
    db.spread.insert_many({"_id": n, "a": -n} for n in range(20))
    return db.spread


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


@pytest.mark.parametrize("on", [{}, {"on": "_id"}])
def test_merge_needs_the_collation_of_a_sharded_target(db: Any, spread: Any, on: Any) -> None:
    db.source.insert_one({"_id": 99})
    stages = [{"$merge": {"into": "spread", **on}}]
    assert code_of(db.source.aggregate, stages, collation={"locale": "en"}) == 51190
    db.source.aggregate(stages)
    assert spread.count_documents({}) == 21


def test_measurements_are_placed_by_their_sorted_metadata(db: Any) -> None:
    options = {"timeField": "t", "metaField": "m"}
    db.client.admin.command(
        "shardCollection", db.series.full_name, key={"m": "hashed"}, timeseries=options
    )
    time = datetime.datetime(2026, 1, 1)
    db.series.insert_many({"t": time, "m": {"z": n, "b": 0}} for n in range(12))
    for n in range(12):
        db.series.insert_one({"t": time, "m": {"z": n, "b": 0}})
        assert db.series.count_documents({"m": {"b": 0, "z": n}}) == 2


def test_merge_on_the_router_keeps_the_field_order(db: Any, spread: Any) -> None:
    db.source.insert_one({"_id": 99, "z": 1, "a": 2})
    db.source.aggregate([{"$merge": "spread"}])
    assert list(spread.find_one({"_id": 99})) == ["_id", "z", "a"]


def test_a_view_rejects_another_collation_even_if_nothing_is_joined(db: Any, spread: Any) -> None:
    db.create_collection("view", viewOn="spread", pipeline=[])
    join = {"$lookup": {"from": "view", "localField": "a", "foreignField": "a", "as": "j"}}
    stages = [{"$match": {"a": 1}}, join]
    assert code_of(spread.aggregate, stages, collation={"locale": "en"}) == 167
    assert list(spread.aggregate(stages, collation={"locale": "simple"})) == []
