"""Indexes of a sharded collection have the same collation on every shard."""

from __future__ import annotations

from typing import Any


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
