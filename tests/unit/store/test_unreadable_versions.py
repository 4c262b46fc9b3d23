"""Versions that no view can read are freed, and no reader or writer notices."""

from __future__ import annotations

import asyncio
import random

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from support.simdisk import SimDisk
from support.store_kit import by_id, check_consistent, open_engine, put, run, state_of
from support.work import calls_of

PAD = "x" * 5000
SESSION = SessionId(bytes(16), bytes(32))


async def indexed(engine, options=None):
    c = await engine.create_collection("d", "c", options or {})
    await engine.create_index(c, {"v": 2, "key": {"n": 1}, "name": "n"})
    await engine.create_index(c, {"v": 2, "key": {"u": 1}, "name": "u", "unique": True})
    # It could not index a stub, which has both arrays and lacks `pad`.
    partial = {"key": {"a": 1, "b": 1}, "partialFilterExpression": {"pad": None}}
    await engine.create_index(c, {"v": 2, "name": "ab", **partial})
    for name in "ab":
        spec = {"v": 2, "key": {name: 1}, "name": name, "unique": True, "sparse": True}
        await engine.create_index(c, spec)
    return c


def write_randomly(rng, writer, c, find):
    """Insert, update or delete one of a few documents."""
    identifier = rng.randrange(4)
    doc = {"_id": identifier, "n": rng.randrange(5), "u": identifier + 4 * (rng.random() < 0.1)}
    raw = encode(doc | {"a": [identifier], "b": [identifier], "pad": PAD})
    if (record := find(key(identifier))) is None:
        writer.insert(c, raw)
    elif rng.random() < 0.1:
        writer.delete(c, record)
    else:
        writer.update(c, record, raw, kind=rng.choice(["operators", "replacement"]))


async def write(engine, change):
    with engine.unit() as unit:
        change(unit)
        unit.commit()
    await engine.committed(engine.log_end)
    await asyncio.sleep(0)


def seen(view, c):
    found = [view.by_id(c, key(identifier)) for identifier in range(4)]
    entries = [view.index_scan(c, index, b"", b"\xff", limit=1000) for index in c.secondary]
    return [record and record.raw for record in (*found, *view.scan(c, None, 10))], entries


@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(6))
def test_views_outlast_any_number_of_updates(seed, monkeypatch):
    monkeypatch.setattr("psdb_store.records.mvcc.PAUSE_STEPS", [1, 500, 20_000][seed % 3])
    monkeypatch.setattr("psdb_store.records.mvcc.PRUNED_BYTES_MIN", 30_000)

    async def main(world):
        rng, engine = random.Random(seed), await open_engine(world, history_ms=seed % 2 * 10**9)
        versions, c, views, past = engine.versions, await indexed(engine), [], []
        versions.pinned_bytes, versions.held_ms = 200_000, 60_000
        for _ in range(300):
            await write(engine, lambda unit: write_randomly(rng, unit, c, c.by_id))
            views.append((view := engine.view(), seen(view, c)))
            past.append((view.at, views[-1][1]))
            if len(views) > 4:
                views.pop(-1 if rng.random() < 0.9 else rng.randrange(1, 4))[0].close()
            assert all(seen(view, c) == wanted for view, wanted in views)
            assert versions.kept_bytes < 260_000
            at, wanted = rng.choice(past)
            assert code_or(lambda at=at: read_at(versions, at, c)) in (239, wanted)
        assert read_at(versions, views[0][0].at, c) == views[0][1]
        for view, _ in views:
            view.close()
        engine.set_history_window(0)
        await asyncio.sleep(1)
        assert (versions.kept_bytes, c.tombstones) == (0, {})
        assert all(record.prev is None for record in c.scan(None, 10))

    run(main, SimDisk())


def read_at(versions, at, c):
    with versions.open_view(at) as view:
        return seen(view, c)


def code_or(work):
    try:
        return work()
    except MongoError as error:
        return error.code


def test_a_commit_generates_no_keys_for_an_unchanged_field():
    async def main(world):
        engine, doc = await open_engine(world), {"_id": 0, "n": list(range(2000))}
        await put(engine, c := await indexed(engine), doc)

        def calls(updates):
            transaction = engine.transactions.begin()
            for n in range(updates):
                with transaction:
                    record = transaction.state(c).by_id(key(0))
                    transaction.update(c, record, encode(doc | {"x": n}), kind="operators")
            return calls_of(lambda: transaction.commit("commitTransaction", SESSION, updates))

        assert 2 * calls(1) > calls(2) - 500

    run(main, SimDisk())


def test_a_transaction_conflicts_with_the_keys_of_pruned_versions():
    async def main(world):
        engine = await open_engine(world)
        c, engine.versions.pinned_bytes = await indexed(engine), 4000
        transaction = engine.transactions.begin()
        for u in 1, 2, 2:
            await write(engine, lambda unit, u=u: unit.put(c, {"_id": 0, "u": u, "pad": PAD}))
        await write(engine, lambda unit: unit.remove(c, 0))
        await asyncio.sleep(1)
        assert engine.versions.kept_bytes < 1000
        for doc in {"_id": 0}, {"_id": 1, "u": 1}, {"_id": 2, "u": 2}:
            assert code_or(lambda doc=doc: transaction.insert(c, encode(doc))) == 112
        transaction.insert(c, encode({"_id": 3, "u": 3}))

    run(main, SimDisk())


@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(12))
def test_repeated_writes_of_a_transaction_are_committed_and_replayed(seed):
    async def main(world):
        rng, engine = random.Random(seed), await open_engine(world)
        images = {"changeStreamPreAndPostImages": {"enabled": True}}
        c = await indexed(engine, images if seed % 4 == 3 else None)
        await put(engine, c, {"_id": 0, "n": 0, "u": 0, "pad": PAD})
        view, transaction = engine.view(), engine.transactions.begin()
        before, find = seen(view, c), transaction.state(c).by_id
        for _ in range(60):
            mark = transaction.savepoint()
            for _ in range(rng.randint(1, 3)):
                write_randomly(rng, transaction, c, find)
            if rng.random() < 0.2:
                transaction.rollback_to(mark)
        wanted = [(record := find(key(n))) and record.document() for n in range(4)]
        computed = await transaction.compute_commit() if seed % 2 else None
        await engine.committed(transaction.commit("commitTransaction", SESSION, 1, computed))
        assert [by_id(c, n) for n in range(4)] == wanted
        assert seen(view, c) == before
        view.close()
        check_consistent(engine)
        return state_of(engine)

    async def recover(world):
        check_consistent(engine := await open_engine(world))
        return state_of(engine)

    disk = SimDisk()
    committed = run(main, disk)
    assert run(recover, disk.crash(random.Random(seed))) == committed
