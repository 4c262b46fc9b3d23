"""`validate` finds each kind of fault in an index, whether or not the collection is paged."""

from __future__ import annotations

import asyncio
import random
from types import SimpleNamespace

import pytest

from psdb_base.documents.order import key
from psdb_shardsvr.commands.maintenance import key_checksums
from psdb_shardsvr.commands.maintenance.validate import Validation
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run
from support.thresholds import draw_page_thresholds, shrunk

COUNT = 60


async def validated(engine, c):
    member = SimpleNamespace(
        engine=engine,
        contexts=SimpleNamespace(env_without_client=dict),
        validators=SimpleNamespace(filter_of=lambda _: None),
    )
    op = SimpleNamespace(yield_point=lambda _: asyncio.sleep(0))
    member.optimizations = SimpleNamespace(vectorizes=True)
    validation = Validation(SimpleNamespace(op=op, node=member, args={}), c)
    await validation.run()
    return validation.reply()


@pytest.mark.parametrize("rid", [1, 256, 65535, 65536, 70_000, 2**40 + 513])
def test_an_unmatched_key_makes_its_record_suspect(rid):
    checksums = key_checksums.KeyChecksums(vectorizes=True)
    for name in "ab":  # equal keys of two indexes must not cancel out
        checksums.add_keys(name, [key(1)], rid)
    assert checksums.is_suspect(rid)
    assert not checksums.is_suspect(rid + 1)
    for name in "ab":
        checksums.add_entries(name, [key(1) + rid.to_bytes(8)])
    assert not checksums.has_suspects


def test_a_batch_of_entries_cancels_single_keys():
    checksums, rids = key_checksums.KeyChecksums(vectorizes=True), range(65_400, 65_700)
    checksums.add_entries("a", [key(rid) + rid.to_bytes(8) for rid in rids])
    for rid in rids[:-1]:
        checksums.add_keys("a", [key(rid)], rid)
    assert list(filter(checksums.is_suspect, rids)) == [rids[-1]]


@pytest.mark.sweep
@pytest.mark.parametrize("groups", [1, 7, 65536])
@pytest.mark.parametrize("is_paged", [False, True])
def test_missing_extra_and_duplicate_keys_are_reported(monkeypatch, is_paged, groups):
    monkeypatch.setattr(key_checksums, "_GROUPS", groups)
    options = {"eager_documents": 20, "cache_bytes": 0} if is_paged else {}

    async def main(world):
        engine = await open_engine(world, **options)
        c = await engine.create_collection("db", "c", {})
        await engine.create_index(c, {"key": {"tags": 1}, "name": "tags"})
        await engine.create_index(c, {"key": {"u": 1}, "name": "u"})
        await put(engine, c, *({"_id": n, "u": n, "tags": [n % 3, 5]} for n in range(COUNT)))
        await put(engine, c, {"_id": "twin", "u": 30})
        await engine.close()
        engine = await open_engine(world, **options)
        c = engine.catalog.by_name["db"]["c"]
        assert (c.pages is not None) == is_paged
        assert (await validated(engine, c))["valid"]

        tags, (lacking, moved, surplus) = c.indexes["tags"], (c.ids[key(n)] for n in (3, 10, 41))
        tags.discard([key(5)], lacking)
        tags.discard([key(5)], moved)
        tags.add([key(6)], moved)
        tags.add([key(6)], surplus)
        c.indexes["u"].unique = True
        reply = await validated(engine, c)
        assert not reply["valid"]
        assert [row["recordId"] for row in reply["missingIndexEntries"]] == [lacking, moved]
        assert [row["recordId"] for row in reply["extraIndexEntries"]] == [moved, surplus]
        assert reply["errors"][-1] == "Unique index 'u' has 2 entries with duplicate keys"
        valid = {name: row["valid"] for name, row in reply["indexDetails"].items()}
        assert valid == {"_id_": True, "tags": False, "u": False}
        await engine.close()

    with shrunk(draw_page_thresholds(random.Random(5))):
        run(main, SimDisk(1))
