"""Transactions through PyMongo, and their state after a restart."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from bson.int64 import Int64
from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.errors import OperationFailure

from support.replication_kit import Replicas
from support.servers import RawClient, Server
from support.waiting import wait_until

ACCOUNTS = 5
TRANSFERS = 30


@pytest.fixture
def client(port: int) -> Any:
    with MongoClient("127.0.0.1", port, directConnection=True) as connected:
        yield connected


@pytest.mark.long
def test_transfers_keep_the_total(client: MongoClient[dict[str, Any]]) -> None:
    """Clients that transfer money between a few accounts conflict constantly."""
    accounts = client.bank.accounts
    accounts.drop()
    accounts.insert_many([{"_id": number, "money": 100} for number in range(ACCOUNTS)])

    def transfer(session: ClientSession, source: int, target: int) -> int:
        accounts.update_one({"_id": source}, {"$inc": {"money": -1}}, session=session)
        accounts.update_one({"_id": target}, {"$inc": {"money": 1}}, session=session)
        return sum(row["money"] for row in accounts.find(session=session))

    def work(first: int) -> set[int]:
        with client.start_session() as session:
            return {
                session.with_transaction(
                    lambda s, n=n: transfer(s, (first + n) % ACCOUNTS, (first + 2 * n) % ACCOUNTS)
                )
                for n in range(1, TRANSFERS)
            }

    with ThreadPoolExecutor(4) as pool:
        totals = set().union(*pool.map(work, range(4)))
    assert totals == {100 * ACCOUNTS}
    assert sum(row["money"] for row in accounts.find()) == 100 * ACCOUNTS


def test_an_error_of_the_application_aborts(client: MongoClient[dict[str, Any]]) -> None:
    things = client.shop.things
    things.drop()
    things.insert_one({"_id": 0})

    def fail(session: ClientSession) -> None:
        things.insert_one({"_id": 1}, session=session)
        assert things.count_documents({}, session=session) == 2
        raise ZeroDivisionError

    with client.start_session() as session, pytest.raises(ZeroDivisionError):
        session.with_transaction(fail)
    assert things.count_documents({}) == 1


@pytest.mark.long
def test_a_large_transaction(client: MongoClient[dict[str, Any]]) -> None:
    """The transaction exceeds the message size limit, and cursors read it before the commit."""
    things = client.shop.large
    things.drop()
    things.create_index("n")
    with client.start_session() as session, session.start_transaction():
        for first in range(0, 60, 10):
            numbers = range(first, first + 10)
            things.insert_many(
                [{"_id": n, "n": n % 7, "text": "x" * 1_000_000} for n in numbers], session=session
            )
        found = things.find({"n": {"$gte": 3}}, {"n": 1}, session=session, batch_size=5).sort("n")
        assert [row["n"] for row in found] == sorted(n % 7 for n in range(60) if n % 7 >= 3)
    assert things.count_documents({}) == 60


@pytest.mark.long
def test_transactions_appear_in_diagnostics(replica_set: Replicas) -> None:
    """Transactions appear in `serverStatus`, in `currentOp` if open, and in the log if slow."""
    with replica_set.client() as client, client.start_session() as session:
        before = client.admin.command("serverStatus")["transactions"]
        session.start_transaction()
        client.shop.reported.insert_one({}, session=session)
        number = session._server_session.transaction_id
        rows = client.admin.command("currentOp", **{"transaction.parameters.txnNumber": number})
        (row,) = [one for one in rows["inprog"] if one["lsid"]["id"] == session.session_id["id"]]
        assert (row["type"], row["active"]) == ("idleSession", False)
        times = row["transaction"]
        assert times["timeActiveMicros"] + times["timeInactiveMicros"] == times["timeOpenMicros"]
        time.sleep(0.11)  # `slowms` is 100
        session.commit_transaction()
        after = client.admin.command("serverStatus")["transactions"]
        assert after["totalCommitted"] == before["totalCommitted"] + 1

    def is_logged() -> bool:  # a thread writes the log, possibly after the reply
        *complete, _ = replica_set.members[0].log_text().split("\n")
        lines = [json.loads(line) for line in complete if '"id":51802' in line]
        return any(line["attr"]["terminationCause"] == "committed" for line in lines)

    wait_until(is_logged)


@pytest.mark.long
def test_an_expired_transaction_is_aborted(replica_set: Replicas) -> None:
    """The transaction releases its write intents, and the client may retry it."""
    name = "transactionLifetimeLimitSeconds"
    with replica_set.client() as client, client.start_session() as session:
        things = client.shop.old
        things.insert_one({"_id": 1})
        client.admin.command("setParameter", 1, **{name: 1})
        try:
            session.start_transaction()
            things.update_one({"_id": 1}, {"$set": {"x": 1}}, session=session)
            things.update_one({"_id": 1}, {"$set": {"y": 1}})  # waits for its end
        finally:
            client.admin.command("setParameter", 1, **{name: 60})
        with pytest.raises(OperationFailure) as ended:
            session.commit_transaction()
        assert ended.value.has_error_label("TransientTransactionError")
        assert things.find_one() == {"_id": 1, "y": 1}


def commit(port: int, lsid: dict[str, Any], number: int) -> dict[str, Any]:
    client = RawClient(("127.0.0.1", port), 30)
    reply = client.command(
        {
            "commitTransaction": 1,
            "lsid": lsid,
            "txnNumber": Int64(number),
            "autocommit": False,
            "$db": "admin",
        }
    )
    client.close()
    return reply


@pytest.mark.long
def test_a_commit_is_known_after_a_crash(tmp_path: Any) -> None:
    """A retried commit gets its first result, and an open transaction leaves no trace."""
    with Replicas(tmp_path, 1) as replicas:
        replicas.initiate()
        server: Server = replicas.members[0]
        with replicas.client() as client:
            things = client.shop.things
            things.insert_one({"_id": 0})
            with client.start_session() as done, client.start_session() as left:
                with done.start_transaction():
                    things.insert_one({"_id": 1}, session=done)
                left.start_transaction()
                things.update_one({"_id": 0}, {"$set": {"x": 1}}, session=left)
                ids = [session.session_id for session in (done, left)]
                numbers = [session._server_session.transaction_id for session in (done, left)]
                server.kill()
                server.start()
                replicas.primary()
                answers = [
                    commit(server.port, dict(lsid), number)
                    for lsid, number in zip(ids, numbers, strict=True)
                ]
                assert answers[0]["ok"] == 1
                assert (answers[1]["code"], answers[1]["errorLabels"]) == (
                    251,
                    ["TransientTransactionError"],
                )
                with pytest.raises(OperationFailure):
                    left.commit_transaction()
            things.update_one({"_id": 0}, {"$set": {"y": 1}})
            assert list(things.find()) == [{"_id": 0, "y": 1}, {"_id": 1}]
