"""Transactions through routers over several shards, and snapshots of sharded collections."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pymongo
import pytest
from bson.int64 import Int64
from pymongo.client_session import ClientSession
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from integration.sharding.conftest import Sharded
from support.errors import code_of
from support.servers import RawClient


@pytest.fixture
def accounts(
    sharded: Sharded, db: pymongo.database.Database
) -> Iterator[pymongo.collection.Collection]:
    """Provide a collection with keys below 0 on one shard and the rest on another.

    It belongs to a new client, whose sessions are unused.
    """
    admin, ns = sharded.client.admin, f"{db.name}.accounts"
    admin.command("enableSharding", db.name, primaryShard=shards(sharded)[0])
    admin.command("shardCollection", ns, key={"n": 1})
    admin.command("split", ns, middle={"n": 0})
    admin.command("moveChunk", ns, find={"n": 0}, to=shards(sharded)[1])
    db.accounts.insert_many([{"_id": n, "n": n, "money": 10} for n in range(-3, 3)])
    with pymongo.MongoClient(f"mongodb://127.0.0.1:{sharded.ports[0]}/") as client:
        yield client[db.name].accounts


@pytest.fixture
def session(accounts: Any) -> Iterator[ClientSession]:
    with accounts.database.client.start_session() as started:
        yield started


def shards(sharded: Sharded) -> list[str]:
    return [row["_id"] for row in sharded.client.admin.command("listShards")["shards"]]


def add(accounts: Any, n: int, money: int, session: ClientSession) -> None:
    accounts.update_one({"n": n}, {"$inc": {"money": money}}, session=session)


@pytest.mark.long
def test_a_single_shard_transaction(accounts: Any, session: ClientSession) -> None:
    def transfer(session: ClientSession) -> list[int]:
        add(accounts, 1, -5, session)
        add(accounts, 2, 5, session)
        return [row["money"] for row in accounts.find({"n": {"$gte": 1}}, session=session)]

    assert session.with_transaction(transfer) == [5, 15]
    assert [row["money"] for row in accounts.find().sort("n")] == [10, 10, 10, 10, 5, 15]


@pytest.mark.long
def test_a_shard_that_joins_after_an_error_is_aborted_too(
    accounts: Any, session: ClientSession
) -> None:
    session.start_transaction()
    assert code_of(accounts.distinct, "money", {"n": 1}, session=session) == 263
    assert code_of(accounts.distinct, "money", {"n": 1}, session=session) == 251
    add(accounts, -1, 5, session)  # as in MongoDB, a new participant knows nothing of the error
    assert code_of(session.commit_transaction) == 251
    update = {"q": {"n": -1}, "u": {"$inc": {"money": 1}}}
    accounts.database.command("update", accounts.name, updates=[update], maxTimeMS=20_000)
    assert accounts.find_one({"n": -1})["money"] == 11


@pytest.mark.long
def test_a_snapshot_covers_a_shard_that_has_served_no_snapshot_read(tmp_path: Path) -> None:
    with closing(Sharded(tmp_path / "data", 2, 1)) as cluster:
        client = cluster.client
        for name, shard in zip("ab", shards(cluster), strict=True):
            client.admin.command("enableSharding", name, primaryShard=shard)
            client[name].c.insert_one({"_id": 1, "v": "old"})
        with client.start_session() as session, session.start_transaction(ReadConcern("snapshot")):
            client.a.c.find_one(session=session)
            client.b.c.update_one({}, {"$set": {"v": "new"}})
            assert client.b.c.find_one(session=session)["v"] == "old"


@pytest.mark.long
def test_a_cross_shard_transaction(accounts: Any, session: ClientSession) -> None:
    """No reader sees a partial transaction, and an aborted one leaves no trace."""

    def transfer(session: ClientSession) -> list[int]:
        add(accounts, 1, -5, session)
        add(accounts, -1, 5, session)
        accounts.insert_one({"_id": 9, "n": 9, "money": 0}, session=session)
        accounts.delete_one({"n": -3}, session=session)
        assert accounts.distinct("money") == [10]
        return [row["money"] for row in accounts.find(session=session).sort("n")]

    assert session.with_transaction(transfer) == [10, 15, 10, 5, 10, 0]
    after = list(accounts.find().sort("n"))
    assert [row["money"] for row in after] == [10, 15, 10, 5, 10, 0]
    session.start_transaction()
    accounts.update_many({}, {"$inc": {"money": 1}}, session=session)
    session.abort_transaction()
    accounts.update_many({}, {"$inc": {"money": 0}})  # which does not block
    assert list(accounts.find().sort("n")) == after


@pytest.mark.long
def test_a_failed_participant_aborts_the_transaction(accounts: Any, session: ClientSession) -> None:
    session.start_transaction()
    add(accounts, -1, 5, session)
    add(accounts, 1, -5, session)
    with pytest.raises(OperationFailure, match="E11000"):
        accounts.insert_one({"_id": 2, "n": 2}, session=session)
    with pytest.raises(OperationFailure) as ended:
        session.commit_transaction()
    assert ended.value.code == 251
    assert ended.value.has_error_label("TransientTransactionError")
    accounts.update_many({}, {"$inc": {"money": 0}})
    assert accounts.distinct("money") == [10]


@pytest.mark.long
def test_a_retried_commit(accounts: Any, session: ClientSession) -> None:
    session.start_transaction()
    add(accounts, -1, 5, session)
    add(accounts, 1, -5, session)
    for _ in range(3):
        session.commit_transaction()
    assert accounts.find_one({"n": 1})["money"] == 5


@pytest.mark.long
@pytest.mark.parametrize("commits", [True, False])
def test_another_router_recovers_a_cross_shard_outcome(
    sharded: Sharded, accounts: Any, session: ClientSession, commits: bool
) -> None:
    session.start_transaction()
    assert accounts.count_documents({}, session=session) == 6
    assert not session._transaction.recovery_token  # a read-only transaction must start over
    add(accounts, -1, 5, session)
    add(accounts, 1, -5, session)
    token = session._transaction.recovery_token
    assert token == {"recoveryShardId": shards(sharded)[0]}
    command = {
        "commitTransaction": 1,
        "lsid": session.session_id,
        "autocommit": False,
        "txnNumber": Int64(session._server_session.transaction_id),
        "recoveryToken": token,
        "$db": "admin",
    }
    if commits:
        session.commit_transaction()
        assert raw(sharded.ports[1], command)["ok"] == 1
    else:
        assert raw(sharded.ports[1], command)["code"] == 251
        with pytest.raises(OperationFailure) as late:
            session.commit_transaction()
        assert late.value.code == 251
    assert accounts.find_one({"n": 1})["money"] == (5 if commits else 10)
    assert accounts.find_one({"n": -1})["money"] == (15 if commits else 10)


@pytest.mark.long
def test_conflicting_transactions(accounts: Any, session: ClientSession) -> None:
    with accounts.database.client.start_session() as other:
        for one, first, second in ((session, 1, -1), (other, -2, 1)):
            one.start_transaction()
            add(accounts, first, 1, one)
            if one is other:
                with pytest.raises(OperationFailure) as conflict:
                    add(accounts, second, 1, one)
                assert conflict.value.code == 112
                assert conflict.value.has_error_label("TransientTransactionError")
            else:
                add(accounts, second, 1, one)
        other.abort_transaction()
        session.commit_transaction()
    assert [row["money"] for row in accounts.find().sort("n")] == [10, 10, 11, 10, 11, 10]


def test_a_transaction_cannot_create_collections_on_several_shards(
    sharded: Sharded, accounts: Any, session: ClientSession
) -> None:
    client, name = accounts.database.client, f"{accounts.database.name}_other"
    client.admin.command("enableSharding", name, primaryShard=shards(sharded)[1])
    try:
        session.start_transaction()
        accounts.database.made.insert_one({"_id": 1}, session=session)
        client[name].made.insert_one({"_id": 2}, session=session)
        assert code_of(session.commit_transaction) == 263
        assert accounts.database.list_collection_names() == ["accounts"]
        assert client[name].list_collection_names() == []
    finally:
        client.drop_database(name)


@pytest.mark.long
def test_a_commit_through_another_router(
    sharded: Sharded, accounts: Any, session: ClientSession
) -> None:
    """Recovery reports the outcome. It aborts an undecided transaction, whose commit then fails."""
    for commits in (True, False):
        session.start_transaction()
        add(accounts, 1, 1, session)
        number, token = session._server_session.transaction_id, session._transaction.recovery_token
        lsid = session.session_id
        assert token == {"recoveryShardId": shards(sharded)[1]}
        if commits:
            session.commit_transaction()
        command = {
            "commitTransaction": 1,
            "lsid": lsid,
            "txnNumber": Int64(number),
            "autocommit": False,
            "recoveryToken": token,
            "$db": "admin",
        }
        reply = raw(sharded.ports[1], command)
        if commits:
            assert reply["ok"] == 1
        else:
            assert (reply["code"], reply["errorLabels"]) == (251, ["TransientTransactionError"])
            with pytest.raises(OperationFailure) as late:
                session.commit_transaction()
            assert late.value.code == 251
    assert accounts.find_one({"n": 1})["money"] == 11


@pytest.mark.long
def test_a_migration_aborts_the_transaction(
    sharded: Sharded, accounts: Any, session: ClientSession
) -> None:
    session.start_transaction()
    add(accounts, 1, 1, session)
    sharded.client.admin.command(
        "moveChunk", accounts.full_name, find={"n": 0}, to=shards(sharded)[2]
    )
    with pytest.raises(OperationFailure) as moved:
        session.commit_transaction()
    assert moved.value.has_error_label("TransientTransactionError")
    session.with_transaction(lambda session: add(accounts, 1, 1, session))
    assert accounts.find_one({"n": 1})["money"] == 11


def test_a_snapshot_of_several_shards(accounts: Any) -> None:
    with accounts.database.client.start_session(snapshot=True) as session:
        assert accounts.count_documents({}) == 6
        before = list(accounts.find(session=session).sort("n"))
        accounts.update_many({}, {"$inc": {"money": 1}})
        accounts.delete_one({"n": -3})
        assert list(accounts.find(session=session).sort("n").batch_size(2)) == before
        assert accounts.distinct("money", session=session) == [10]
        total = accounts.aggregate(
            [{"$group": {"_id": None, "money": {"$sum": "$money"}}}], session=session
        )
        assert list(total) == [{"_id": None, "money": 60}]
    assert accounts.distinct("money") == [11]


def test_a_snapshot_older_than_a_move(sharded: Sharded, accounts: Any) -> None:
    """The new owner has only newer copies, so the former one serves the old snapshot."""
    with accounts.database.client.start_session(snapshot=True) as session:
        assert len(list(accounts.find(session=session))) == 6
        sharded.client.admin.command(
            "moveChunk", accounts.full_name, find={"n": 0}, to=shards(sharded)[2]
        )
        accounts.update_many({}, {"$inc": {"money": 1}})
        assert [one["money"] for one in accounts.find(session=session)] == [10] * 6
        assert accounts.find_one({"n": 1}, session=session)["money"] == 10


def raw(port: int, command: dict[str, Any]) -> dict[str, Any]:
    client = RawClient(("127.0.0.1", port))
    reply = client.command(command)
    client.close()
    return reply


def test_distinct_has_null_for_a_missing_field_only_if_the_index_has_the_shard_key(
    accounts: Any,
) -> None:
    accounts.insert_many([{"n": 5, "tags": []}, {"n": 6, "tags": [1, 2]}])
    accounts.create_index("tags")
    assert accounts.distinct("tags") == [1, 2]
    accounts.insert_one({"n": 7, "tags": None})  # shares its key with the missing fields
    assert accounts.distinct("tags") == [None, 1, 2]
    accounts.create_index([("x", 1), ("n", 1)])
    assert accounts.distinct("x") == [None]


@pytest.mark.long
def test_a_distinct_scan_skips_orphans(sharded: Sharded, accounts: Any) -> None:
    accounts.create_index("money")
    accounts.update_one({"n": 1}, {"$set": {"money": 5}})
    admin = sharded.client.admin
    admin.command("split", accounts.full_name, middle={"n": 2})
    with accounts.find({"n": {"$gte": 0}}, batch_size=1) as cursor:
        next(cursor)  # an open cursor delays the deletion of the orphans
        admin.command("moveChunk", accounts.full_name, find={"n": 0}, to=shards(sharded)[0])
        accounts.delete_many({"n": {"$lt": 2}})
        # The orphans have the values 5 and 10, and one precedes the only owned document.
        assert accounts.distinct("money") == [10]
    explained = accounts.database.command("explain", {"distinct": "accounts", "key": "money"})
    assert "DISTINCT_SCAN" in repr(explained)


@pytest.mark.long
def test_the_first_snapshot_transaction_of_a_shard_can_start_with_update_many(tmp_path) -> None:
    """The shard has no history yet, and another router has advanced it past the chosen time."""
    with closing(Sharded(tmp_path / "data", 2, 2)) as cluster:
        first, second = (client.db.c for client in cluster.clients)
        cluster.client.admin.command("shardCollection", "db.c", key={"_id": "hashed"})
        first.insert_many([{"_id": n} for n in range(8)])
        second.update_many({}, {"$set": {"v": 1}})
        snapshot = ReadConcern("snapshot")
        with cluster.client.start_session() as session, session.start_transaction(snapshot):
            assert first.update_many({}, {"$inc": {"v": 1}}, session=session).matched_count == 8
        assert first.distinct("v") == [2]
