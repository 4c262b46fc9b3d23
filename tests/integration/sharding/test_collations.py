"""Indexes of a sharded collection have the same collation on every shard."""

from __future__ import annotations

from typing import Any

import pytest

from support.errors import code_of


@pytest.mark.long
def test_an_index_without_the_collections_collation_has_none_anywhere(db: Any) -> None:
    db.create_collection("c", collation={"locale": "en", "strength": 2})
    db.c.create_index("own", name="own", collation={"locale": "simple"})
    db.c.create_index("taken", name="taken")
    db.client.admin.command(
        "shardCollection", f"{db.name}.c", key={"_id": "hashed"}, collation={"locale": "simple"}
    )
    db.c.insert_many([{"_id": n} for n in range(60)])
    shown = {
        (row["shard"], row["name"]): row["spec"].get("collation", {}).get("locale")
        for row in db.c.aggregate([{"$indexStats": {}}])
    }
    assert len({shard for shard, _ in shown}) == 3
    expected = {"_id_": "en", "_id_hashed": None, "own": None, "taken": "en"}
    assert {(name, locale) for (_, name), locale in shown.items()} == set(expected.items())


def test_a_view_rejects_another_collation_even_if_nothing_is_joined(db: Any, spread: Any) -> None:
    db.create_collection("view", viewOn="spread", pipeline=[])
    join = {"$lookup": {"from": "view", "localField": "a", "foreignField": "a", "as": "j"}}
    stages = [{"$match": {"a": 1}}, join]
    assert code_of(spread.aggregate, stages, collation={"locale": "en"}) == 167
    assert list(spread.aggregate(stages, collation={"locale": "simple"})) == []


def test_a_joined_view_does_not_take_its_sources_collation(db):
    db.create_collection("r", collation={"locale": "en", "strength": 2})
    db.client.admin.command(
        "shardCollection", db.r.full_name, key={"k": "hashed"}, collation={"locale": "simple"}
    )
    db.r.insert_many([{"k": 1, "s": "a"}, {"k": 2, "s": "A"}])
    db.p.insert_one({"x": "a"})
    db.create_collection("all", viewOn="r")
    db.create_collection("v", viewOn="all", pipeline=[{"$match": {"s": "a"}}])
    graph = {"startWith": "$x", "connectFromField": "s", "connectToField": "s"}
    for stage in (
        {"$lookup": {"from": "v", "pipeline": [], "as": "j"}},
        {"$lookup": {"from": "all", "localField": "x", "foreignField": "s", "as": "j"}},
        {"$graphLookup": {"from": "all", **graph, "as": "j"}},
    ):
        assert [row["s"] for row in db.p.aggregate([stage]).next()["j"]] == ["a"]
    assert [row.get("s") for row in db.p.aggregate([{"$unionWith": "v"}])] == [None, "a"]
