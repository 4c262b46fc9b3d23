"""Transactions on one engine: index reads with staged writes, and write intents."""

from __future__ import annotations

import random
from typing import Any

import pytest
from bson import decode, encode

from psdb_base.documents.order import key
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.transactions.transaction import Transaction
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import check_consistent, open_engine, put, run

SESSION = SessionId(b"s" * 16)


async def collection(engine: Engine) -> Collection:
    c = await engine.create_collection("db", "c", {})
    await engine.create_index(c, {"v": 2, "key": {"n": 1}, "name": "n_1"})
    return c


def insert(transaction: Any, c: Collection, doc: Document) -> None:
    transaction.insert(c, encode(doc))


def change(transaction: Any, c: Collection, identifier: Any, **values: Any) -> None:
    state = transaction.state(c) if isinstance(transaction, Transaction) else c
    record = state.by_id(key(identifier))
    transaction.update(c, record, encode({**record.document(), **values}))


def seen(transaction: Transaction, c: Collection, *, reverse: bool, limit: int) -> dict[str, Any]:
    """Return the documents through every access path, in batches."""
    state, index = transaction.state(c), c.indexes["n_1"]
    natural: list[int] = []
    after = None
    while records := state.scan(after, limit, reverse):
        natural += [record.document()["_id"] for record in records]
        after = records[-1].rid
    by_index: list[tuple[int, int]] = []
    position = None
    while True:
        pairs = state.index_scan(index, b"", b"", after=position, limit=limit, reverse=reverse)
        for _, rid in pairs:
            record = state.get(rid)
            assert record is not None
            by_index.append((record.document()["n"], record.document()["_id"]))
        if len(pairs) < limit:
            break
        position = pairs[-1]
    return {"natural": natural, "index": by_index}


@pytest.mark.sweep("3")
@pytest.mark.parametrize("seed", sample(range(20), 5))
def test_a_transaction_sees_its_snapshot_and_its_own_writes(seed: int) -> None:
    """This holds under concurrent writes, for every access path, direction and batch size."""
    chance = random.Random(seed)

    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        await put(engine, c, *({"_id": n, "n": chance.randrange(9)} for n in range(30)))
        transaction = engine.transactions.begin()
        expected = {record.document()["_id"]: record.document() for record in c.scan(None, 99)}
        mine: set[int] = set()
        theirs: set[int] = set()
        for step in range(60):
            own = chance.random() < 0.5
            touched = mine if own else theirs
            identifier = chance.choice([n for n in range(30) if n not in (theirs if own else mine)])
            value = chance.randrange(9)
            writer: Any = transaction if own else engine.unit()
            with writer:
                state = transaction.state(c) if own else c
                record = state.by_id(key(identifier))
                if record is None:
                    identifier = 100 + step
                    insert(writer, c, {"_id": identifier, "n": value})
                elif chance.random() < 0.3:
                    writer.delete(c, record)
                    value = -1
                else:
                    change(writer, c, identifier, n=value)
                if not own:
                    writer.commit()
            touched.add(identifier)
            if own and value < 0:
                del expected[identifier]
            elif own:
                expected[identifier] = {"_id": identifier, "n": value}
            for reverse in (False, True):
                found = seen(transaction, c, reverse=reverse, limit=chance.randrange(1, 9))
                assert sorted(found["natural"]) == sorted(expected)
                pairs = [(doc["n"], identifier) for identifier, doc in expected.items()]
                assert sorted(found["index"]) == sorted(pairs)
                numbers = [n for n, _ in found["index"]]
                assert numbers == sorted(numbers, reverse=reverse)
        await engine.committed(transaction.commit("commitTransaction", SESSION, 1))
        for identifier in mine:
            record = c.by_id(key(identifier))
            assert (None if record is None else decode(record.raw)) == expected.get(identifier)
        check_consistent(engine)
        await engine.close()

    run(scenario, SimDisk())


def test_keys_inserted_after_the_snapshot_conflict() -> None:
    """The client then retries the transaction, whose snapshot could not include those keys."""

    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        await put(engine, c, {"_id": 1})
        transaction = engine.transactions.begin()
        with pytest.raises(MongoError, match="E11000"):
            transaction.insert(c, encode({"_id": 1}))
        await put(engine, c, {"_id": 500})
        with pytest.raises(MongoError) as conflict:
            transaction.insert(c, encode({"_id": 500}))
        assert conflict.value.code == 112
        transaction.end()
        await engine.close()

    run(scenario, SimDisk())


def test_write_intents_end_with_their_transaction() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        await put(engine, c, {"_id": 1, "n": 1})
        transaction = engine.transactions.begin()
        change(transaction, c, 1, n=2)
        insert(transaction, c, {"_id": 2, "n": 2})
        with pytest.raises(IntentConflictError), engine.unit("update") as unit:
            change(unit, c, 1, n=3)
        with pytest.raises(IntentConflictError), engine.unit("insert") as unit:
            insert(unit, c, {"_id": 2})
        other = engine.transactions.begin()
        with pytest.raises(MongoError, match="Write conflict"):
            change(other, c, 1, n=3)
        other.end()
        with engine.unit("ttl") as unit:  # the server does not wait: others do for it
            change(unit, c, 1, n=3)
            unit.commit()
        assert not transaction.is_open
        assert c.intents is None
        with pytest.raises(MongoError, match="aborted"):
            transaction.commit("commitTransaction", SESSION, 1)
        assert len(engine.transactions) == engine.versions.view_count == 0
        await engine.close()

    run(scenario, SimDisk())
