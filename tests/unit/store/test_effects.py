"""The encoding of inserts, updates and deletes in log entries."""

from __future__ import annotations

from typing import Any

import pytest

from psdb_base.documents.diff import apply as apply_diff
from psdb_base.encoding.bson_codec import encode
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.engine import Engine
from psdb_store.log.entry import Effect
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run

BIG = "x" * 500
SMALL = {"_id": 1, "n": 1, "k": {"a": 5}}
LARGE = {**SMALL, "text": BIG}

UPDATES: dict[str, tuple[str, dict[str, Any], dict[str, Any], dict[str, Any]]] = {
    "operators on a small document": (
        "operators",
        SMALL,
        {**SMALL, "n": 2},
        {"k": {"_id": 1}, "diff": {"u": {"n": 2}}},
    ),
    "operators that change all": (
        "operators",
        SMALL,
        {"_id": 1, "k": {"a": 5}, "n": 1},
        {"k": {"_id": 1}, "diff": {"d": ["n"], "i": {"n": 1}}},
    ),
    "a replacement of a small document": (
        "replacement",
        SMALL,
        {"_id": 1, "n": 2},
        {"k": {"_id": 1}, "o": {"_id": 1, "n": 2}},
    ),
    "a replacement that changes little": (
        "replacement",
        LARGE,
        {**LARGE, "n": 2},
        {"k": {"_id": 1}, "o": {**LARGE, "n": 2}},
    ),
    "a pipeline that changes little": (
        "pipeline",
        LARGE,
        {**LARGE, "n": 2},
        {"k": {"_id": 1}, "diff": {"u": {"n": 2}}},
    ),
    "a pipeline that changes most": (
        "pipeline",
        LARGE,
        {"_id": 1, "m": 2},
        {"k": {"_id": 1}, "o": {"_id": 1, "m": 2}},
    ),
}


async def _update(engine: Engine, kind: str, old: Any, new: Any) -> Effect:
    """Update a document and return the effect, from which the store must reproduce it."""
    c = await engine.create_collection("d", "c", {})
    await put(engine, c, old)
    with engine.unit("update") as unit:
        unit.update(c, c.records[1], encode(new), kind=kind)
        index = unit.commit()
    await engine.committed(index)
    ((effect,),) = [entry.effects for entry in await engine.log_reader.read(index - 1, 1)]
    await engine.close(save=False)
    again = await open_engine(engine.world)
    assert again.collection("d", "c").records[1].raw == encode(new)  # type: ignore[union-attr]
    return effect


@pytest.mark.parametrize("case", UPDATES)
def test_an_update_records_its_kind(case: str) -> None:
    kind, old, new, said = UPDATES[case]

    async def main(world: World) -> None:
        effect = await _update(await open_engine(world), kind, old, new)
        found = {name: effect.body[name] for name in effect.body if name in ("diff", "k", "o")}
        assert found == said
        assert effect.by == "update"
        if effect.diff is not None:
            assert encode(apply_diff(old, effect.diff)) == encode(new)

    run(main, SimDisk())


@pytest.mark.parametrize(("key", "old", "new"), [
    ({"n": 1}, {"n": 1, "_id": 1}, {"n": 2, "_id": 1}),
    ({"k.a": "hashed", "n": 1}, {"k.a": 5, "n": 1, "_id": 1}, {"k.a": 5, "n": 2, "_id": 1}),
    ({"_id": 1, "n": 1}, {"_id": 1, "n": 1}, {"_id": 1, "n": 2}),
    ({"missing": 1}, {"_id": 1}, {"_id": 1}),
])  # fmt: skip
def test_the_key_holds_the_shard_keys_fields(key: Any, old: Any, new: Any) -> None:
    """An update and a delete log the values before the change, in MongoDB's field order."""

    async def main(world: World) -> None:
        engine = await open_engine(world)
        engine.writer.shard_key = lambda _: KeyPattern(key)
        c = await engine.create_collection("d", "c", {})
        with engine.unit() as unit:
            unit.insert(c, encode(SMALL))
            record = unit.update(c, c.records[1], encode({**SMALL, "n": 2}), kind="operators")
            unit.delete(c, record)
            index = unit.commit()
        await engine.committed(index)
        (entry,) = await engine.log_reader.read(index - 1, 1)
        keys = [effect.document_key for effect in entry.effects]
        assert [list(one.items()) for one in keys] == [list(one.items()) for one in (old, old, new)]

    run(main, SimDisk())


def test_fields_that_nothing_writes_yet_are_read() -> None:
    body = {"op": "u", "before": {"n": {"$numberLong": "1"}}, "o": {}}
    effect = Effect("u", "d.c", b"", body)
    assert effect.before == {"n": 1}
    assert Effect("d", "d.c", b"", {}).before is None
