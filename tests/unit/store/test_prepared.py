"""Prepared transactions: their write intents, and when their outcome takes effect."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
import pytest
from bson import Int64, ObjectId, encode
from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.order import key
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_store.engine import Engine
from psdb_store.files.snapshot import IncomingSnapshot, pin
from psdb_store.records.collection import Collection
from psdb_store.records.sessions import unpack_runs
from psdb_store.transactions.prepared import PreparedTransaction
from psdb_store.transactions.transaction import Transaction
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import by_id, check_consistent, open_engine, put, run

SESSION = SessionId(b"s" * 16)


async def collection(engine: Engine) -> Collection:
    c = await engine.create_collection("db", "c", {})
    await engine.create_index(c, {"v": 2, "key": {"u": 1}, "name": "u_1", "unique": True})
    await put(engine, c, {"_id": 1, "u": 1}, {"_id": 2, "u": 2})
    return c


def change(writer: Any, c: Collection, identifier: int, **values: Any) -> None:
    state = writer.state(c) if isinstance(writer, Transaction) else c
    record = state.by_id(key(identifier))
    writer.update(c, record, encode({**record.document(), **values}), kind="operators")


async def prepared(engine: Engine, c: Collection, number: int = 1) -> PreparedTransaction:
    """Prepare a transaction that swaps two unique values and adds a document."""
    transaction = engine.transactions.begin()
    change(transaction, c, 1, u=3)
    change(transaction, c, 2, u=1)
    change(transaction, c, 1, u=2)
    transaction.insert(c, encode({"_id": 5, "u": 5}))
    found = await transaction.prepare("commitTransaction", SESSION, number)
    await engine.committed(found.index)
    return found


async def reopened(world: World, engine: Engine, *, cleanly: bool) -> Engine:
    if cleanly:
        await engine.close()
    else:
        await engine.journal.settle()
        world = msgspec.structs.replace(world, disk=world.disk.kill())  # type: ignore[attr-defined]
    return await open_engine(world)


@pytest.mark.parametrize("restart", ["none", "clean", "killed"])
def test_records_keys_and_record_ids_are_held_until_the_decision(restart: str) -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        await prepared(engine, c)
        await put(engine, c, {"_id": 9})
        if restart != "none":
            engine = await reopened(world, engine, cleanly=restart == "clean")
            c = engine.collection("db", "c")  # type: ignore[assignment]
        found = engine.state.prepared.get(SESSION, 1)
        assert found is not None
        assert [by_id(c, one) for one in (1, 2, 5)] == [
            {"_id": 1, "u": 1},
            {"_id": 2, "u": 2},
            None,
        ]
        for by in ("update", "migration"):  # the server itself waits as well
            with pytest.raises(IntentConflictError) as met, engine.unit(by) as unit:
                change(unit, c, 1, n=1)
            assert met.value.holder is found
        for taken in ({"_id": 5, "u": 50}, {"_id": 6, "u": 3}):
            with pytest.raises(IntentConflictError), engine.unit("insert") as unit:
                unit.insert(c, encode(taken))
        other = engine.transactions.begin()
        with pytest.raises(MongoError, match="Write conflict"):
            change(other, c, 1, n=1)
        other.end()
        engine.transactions.abort_users_of(lambda ns: ns == "db.c")
        assert found.decided == 0
        await put(engine, c, {"_id": 10, "u": 10})  # which must not get the number of 5
        await engine.committed(
            engine.transactions.commit_prepared(found, engine.clock.now, "commitTransaction")
        )
        assert [by_id(c, one) for one in (1, 2, 5, 9, 10)] == [
            {"_id": 1, "u": 2},
            {"_id": 2, "u": 1},
            {"_id": 5, "u": 5},
            {"_id": 9},
            {"_id": 10, "u": 10},
        ]
        record = engine.sessions.get(SESSION)
        assert record is not None
        assert unpack_runs(record.runs) == {-1: {"committed": True}}
        assert c.intents is None
        check_consistent(engine)
        await engine.close()

    run(scenario, SimDisk())


def test_the_next_primary_reserves_prepared_record_ids() -> None:
    """The next primary has applied none of the writes, and inserts before the decision."""

    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        await prepared(engine, c)
        engine = await reopened(world, engine, cleanly=False)
        c = engine.collection("db", "c")  # type: ignore[assignment]
        found = engine.state.prepared.get(SESSION, 1)
        assert found is not None
        await put(engine, c, {"_id": 10, "u": 10})
        await engine.committed(engine.transactions.commit_prepared(found, engine.clock.now, ""))
        assert [by_id(c, one) for one in (5, 10)] == [{"_id": 5, "u": 5}, {"_id": 10, "u": 10}]
        check_consistent(engine)
        await engine.close()

    run(scenario, SimDisk())


@pytest.mark.parametrize("value", [ObjectId(), Int64(1), DatetimeMS(5), [{"deep": Int64(2)}]])
def test_replayed_inserts_are_logged_and_saved_again_with_their_types(value: Any) -> None:
    """A member that has replayed a `prepare` writes its effects to the manifest and the commit."""
    documents = [{"_id": number, "value": value} for number in range(3)]

    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        transaction = engine.transactions.begin()
        for document in documents:
            transaction.insert(c, encode(document))
        await engine.committed((await transaction.prepare("", SESSION, 1)).index)
        engine = await reopened(world, engine, cleanly=False)
        engine = await reopened(engine.world, engine, cleanly=True)
        found = engine.state.prepared.get(SESSION, 1)
        assert found is not None
        await engine.committed(engine.transactions.commit_prepared(found, engine.clock.now, ""))
        engine = await reopened(engine.world, engine, cleanly=False)
        c = engine.collection("db", "c")  # type: ignore[assignment]
        assert [encode(by_id(c, number)) for number in range(3)] == list(map(encode, documents))
        await engine.close()

    run(scenario, SimDisk())


def test_a_transaction_is_visible_at_its_commit_time_despite_later_entries() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world, history_ms=60_000, history_bytes=10**9)
        c = await collection(engine)
        before = engine.clock.now
        found = await prepared(engine, c)
        time = engine.clock.tick()
        await put(engine, c, {"_id": 9})
        between = engine.clock.now
        index = engine.transactions.commit_prepared(found, time, "commitTransaction")
        # It has no effect until it is committed, or a view at an intermediate time would lose it.
        assert by_id(c, 5) is None
        assert engine.state.prepared.undecided("db.c", timestamp_to_int(between)) is found
        await engine.committed(index)
        assert engine.state.prepared.undecided("db.c", timestamp_to_int(between)) is None
        seen = {}
        for name, at in (("before", before), ("at", time), ("between", between)):
            with engine.view(at) as view:
                records = [view.by_id(c, key(one)) for one in (1, 5, 9)]
                seen[name] = [None if one is None else one.document() for one in records]
        assert seen == {
            "before": [{"_id": 1, "u": 1}, None, None],
            "at": [{"_id": 1, "u": 2}, {"_id": 5, "u": 5}, None],
            "between": [{"_id": 1, "u": 2}, {"_id": 5, "u": 5}, {"_id": 9}],
        }
        await engine.close()

    run(scenario, SimDisk())


def test_a_commit_entry_is_later_than_its_commit_time() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        found = await prepared(engine, c)
        ahead = Timestamp(engine.clock.now.time + 50, 7)  # another shard's clock is ahead
        await engine.committed(engine.transactions.commit_prepared(found, ahead, ""))
        assert engine.state.last_time > ahead
        record = c.by_id(key(1))
        assert record is not None
        assert record.at == timestamp_to_int(ahead)
        await engine.close()

    run(scenario, SimDisk())


@pytest.mark.parametrize("committed", [False, True])
def test_a_transaction_is_decided_only_once(committed: bool) -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        found = await prepared(engine, c)
        transactions = engine.transactions
        for _ in range(2):
            if committed:
                transactions.commit_prepared(found, engine.clock.tick(), "")
            transactions.abort_prepared(found, "")
        await engine.committed(found.index)
        assert found.is_committed == committed
        assert (by_id(c, 5) is not None) == committed
        assert (engine.sessions.get(SESSION) is not None) == committed
        assert len(engine.state.prepared) == 0
        await engine.close()

    run(scenario, SimDisk())


def test_a_prepared_transaction_survives_session_migration() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        found = await prepared(engine, c, 3)
        with engine.unit("migration") as unit:
            unit.statement(0, {"n": 1})
            unit.commit(lsid=SESSION, txn_number=8)
        await engine.forget_sessions([SESSION])
        await put(engine, c, {"_id": 7})
        with engine.unit("migration") as unit:
            unit.statement(0, {"n": 1})
            unit.commit(lsid=SESSION, txn_number=9)
        await engine.committed(engine.transactions.commit_prepared(found, engine.clock.now, ""))
        assert by_id(c, 5) == {"_id": 5, "u": 5}
        record = engine.sessions.get(SESSION)
        assert record is not None
        assert record.txn_number == 9
        await engine.close()

    run(scenario, SimDisk())


@pytest.mark.parametrize("committed", [False, True])
def test_changes_of_the_catalog_wait_for_the_decision(committed: bool) -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        unique: Document = {"key": {"n": 1}, "name": "n_1", "unique": True, "sparse": True}
        for drops in (False, True):
            transaction = engine.transactions.begin()
            for identifier in (1, 2):
                change(transaction, c, identifier, n=identifier if drops else 7)
            found = await transaction.prepare("commitTransaction", SESSION, 1)
            task = asyncio.ensure_future(
                engine.drop_collection(c) if drops else engine.create_index(c, unique)
            )
            await asyncio.sleep(1)
            assert not task.done()
            if committed:
                engine.transactions.commit_prepared(found, engine.clock.now, "")
            else:
                engine.transactions.abort_prepared(found, "")
            if committed and not drops:
                with pytest.raises(MongoError, match="E11000"):  # two have it since
                    await task
                assert by_id(c, 1) == {"_id": 1, "u": 1, "n": 7}
            else:
                await task
        assert c.dropped
        check_consistent(engine)
        await engine.close()

    run(scenario, SimDisk())


def test_a_collection_created_in_a_transaction_appears_with_its_documents() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        transaction = engine.transactions.begin()
        made = transaction.make("db", "made", {"x": 1})
        transaction.add_index(made, {"v": 2, "key": {"n": 1}, "name": "n_1"})
        transaction.insert(made, encode({"_id": 1, "n": 1}))
        first = engine.log_end + 1
        await engine.committed(await transaction.commit_with_collections("", SESSION, 1))
        counts = []
        for index in range(first, engine.log_end + 1):
            lines = await engine.journal.read(0, 1000, index)
            other = await open_engine(msgspec.structs.replace(world, disk=SimDisk(1)), alone=False)
            other.raft_log.receive(lines)
            other.raft_log.advance_commit(index)
            c = other.collection("db", "made")
            counts.append(None if c is None else (c.count, list(c.indexes)))
            check_consistent(other)
        assert counts == [(1, ["_id_", "n_1"])]
        await engine.close()

    run(scenario, SimDisk())


def test_a_collection_name_is_created_only_once() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        first, second = engine.transactions.begin(), engine.transactions.begin()
        for transaction in (first, second):
            transaction.make("db", "made", {})
        found = await first.prepare("commitTransaction", SESSION, 1)
        with pytest.raises(MongoError, match="already in use"):
            await second.prepare("commitTransaction", SESSION, 2)
        task = asyncio.ensure_future(engine.create_collection("db", "made", {}))
        await asyncio.sleep(1)
        assert not task.done()
        engine.transactions.commit_prepared(found, engine.clock.now, "")
        with pytest.raises(MongoError, match="already exists"):
            await task
        await engine.close()

    run(scenario, SimDisk())


def test_a_snapshot_includes_prepared_transactions() -> None:
    """The prepare entry may no longer be in any member's log."""

    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await collection(engine)
        found = await prepared(engine, c)
        await engine.checkpoint()
        pinned = await pin(engine)
        other = await open_engine(msgspec.structs.replace(world, disk=SimDisk(1)), alone=False)
        incoming = IncomingSnapshot(other, pinned.line)
        for number, file in enumerate(pinned.files):
            await incoming.write(number, 0, await pinned.read(file, 0, file["bytes"]))
        await incoming.finish()
        other = await incoming.install()
        assert [one.effects for one in other.state.prepared] == [found.effects]
        await engine.committed(engine.transactions.commit_prepared(found, engine.clock.now, ""))
        other.raft_log.receive(
            await engine.journal.read(incoming.position.index, 100, engine.log_end)
        )
        other.raft_log.advance_commit(engine.log_end)
        there = other.collection("db", "c")
        assert there is not None
        assert by_id(there, 5) == {"_id": 5, "u": 5}
        check_consistent(other)
        await engine.close()

    run(scenario, SimDisk())
