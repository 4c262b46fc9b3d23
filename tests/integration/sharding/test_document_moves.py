"""Updates that move a document to another shard, and transactional writes without a shard key.

Documents with `n` below 0 are on the first shard, and the others on the second.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pymongo
import pytest
from bson.int64 import Int64
from pymongo import ReturnDocument
from pymongo.client_session import ClientSession
from pymongo.errors import DuplicateKeyError, OperationFailure

from integration.sharding.conftest import Sharded

pytestmark = pytest.mark.long

SET = {"$set": {"n": 7}}


@pytest.fixture
def things(
    sharded: Sharded, db: pymongo.database.Database
) -> Iterator[pymongo.collection.Collection]:
    admin, ns = sharded.client.admin, f"{db.name}.things"
    first, second, *_ = (row["_id"] for row in admin.command("listShards")["shards"])
    admin.command("enableSharding", db.name, primaryShard=first)
    admin.command("shardCollection", ns, key={"n": 1})
    admin.command("split", ns, middle={"n": 0})
    admin.command("moveChunk", ns, find={"n": 0}, to=second)
    db.things.insert_many([{"_id": n, "n": n, "v": 1} for n in range(-3, 3)])
    with pymongo.MongoClient(f"mongodb://127.0.0.1:{sharded.ports[0]}/") as client:
        yield client[db.name].things


def keys(things: Any) -> dict[Any, Any]:
    """Return the shard key of each `_id`, checking that it finds the document exactly once."""
    rows = list(things.find())
    found = {row["_id"]: row.get("n") for row in rows}
    assert len(found) == len(rows)
    for row in rows:
        assert things.find_one({"n": row.get("n"), "_id": row["_id"]}) == row
    return found


BEFORE = {n: n for n in range(-3, 3)}
MOVES: dict[str, Callable[[Any, ClientSession | None], Any]] = {
    "by-its-key": lambda c, s: c.update_one({"n": -2}, SET, session=s).modified_count == 1,
    "by-another-field": lambda c, s: c.update_one({"_id": -2}, SET, session=s).modified_count == 1,
    "replaced": lambda c, s: (
        c.replace_one({"n": -2}, {"n": 7, "v": 1}, session=s).modified_count == 1
    ),
    "by-a-pipeline": lambda c, s: (
        c.update_one({"n": -2}, [{"$set": {"n": {"$add": ["$n", 9]}}}], session=s).modified_count
        == 1
    ),
    "returned-as-it-was": lambda c, s: (
        c.find_one_and_update({"n": -2}, SET, session=s) == {"_id": -2, "n": -2, "v": 1}
    ),
    "returned-as-it-became": lambda c, s: (
        c.find_one_and_update(
            {"_id": -2}, SET, {"n": 1}, session=s, return_document=ReturnDocument.AFTER
        )
        == {"_id": -2, "n": 7}
    ),
    "by-sort": lambda c, s: (
        c.find_one_and_update({"n": {"$gt": -3}}, SET, sort=[("_id", 1)], session=s)["_id"] == -2
    ),
    "in-a-bulkWrite": lambda c, s: (
        c.database.client.bulk_write(
            [pymongo.UpdateOne({"n": -2}, SET, namespace=c.full_name)], session=s
        ).modified_count
        == 1
    ),
}


@pytest.mark.parametrize("move", MOVES.values(), ids=MOVES)
def test_a_document_that_moves(things: Any, move: Callable[..., Any]) -> None:
    """A retryable write or a transaction moves the document, and an abort undoes the move."""
    after = {**BEFORE, -2: 7}
    with things.database.client.start_session() as session:
        session.start_transaction()
        assert move(things, session)
        assert things.find_one({"n": 7}, session=session)["_id"] == -2
        assert keys(things) == BEFORE
        session.abort_transaction()
        assert keys(things) == BEFORE
        assert move(things, None)
        assert keys(things) == after
        things.update_one({"n": 7}, {"$set": {"n": -2}})
        session.with_transaction(lambda session: move(things, session))
        assert keys(things) == after


def refused(things: Any, code: int, *statements: Any, **fields: Any) -> None:
    """Check that an update is refused, and that nothing has changed."""
    command = {"update": "things", "updates": list(statements), **fields}
    errors = things.database.command(command)["writeErrors"]
    assert errors[0]["code"] == code
    assert keys(things) == BEFORE


def test_updates_that_may_not_move_a_document(things: Any) -> None:
    one = {"q": {"n": -2}, "u": SET}
    refused(things, 20, one)
    refused(things, 72, {**one, "multi": True})
    with things.database.client.start_session() as session:
        number = {"lsid": session.session_id, "txnNumber": Int64(1)}
        refused(things, 72, one, {"q": {"n": -3}, "u": {"$set": {"v": 2}}}, **number)
        session.start_transaction()
        with pytest.raises(OperationFailure, match="write batch of size 1") as batch:
            things.bulk_write([pymongo.UpdateOne({"n": n}, SET) for n in (-2, -3)], session=session)
        assert batch.value.code == 72
        session.abort_transaction()
    assert keys(things) == BEFORE


def test_a_retried_document_move(things: Any) -> None:
    """The write has become a transaction, whose reply is not stored."""
    with things.database.client.start_session() as session:
        command = {
            "update": "things",
            "updates": [{"q": {"n": -2}, "u": {**SET, "$inc": {"v": 1}}}],
            "lsid": session.session_id,
            "txnNumber": Int64(1),
        }
        assert things.database.command(command)["nModified"] == 1
        with pytest.raises(OperationFailure, match="converted into a transaction") as again:
            things.database.command(command)
        assert again.value.code == 217
    assert things.find_one({"_id": -2}) == {"_id": -2, "n": 7, "v": 2}


def test_a_move_to_a_shard_that_has_the_same_id(things: Any) -> None:
    things.insert_one({"_id": -2, "n": 5})
    with pytest.raises(DuplicateKeyError, match="is not globally unique"):
        things.update_one({"n": -2}, SET)
    assert sorted(row["n"] for row in things.find({"_id": -2})) == [-2, 5]


def test_a_move_that_conflicts_with_a_transaction(things: Any) -> None:
    """The move is retried for a while, and changes nothing if the transaction stays open."""
    with things.database.client.start_session() as session:
        session.start_transaction()
        things.update_one({"n": -2}, {"$set": {"v": 2}}, session=session)
        with pytest.raises(OperationFailure, match="converted into a distributed") as conflict:
            things.update_one({"n": -2}, SET)
        assert conflict.value.code == 112
        assert not conflict.value.has_error_label("TransientTransactionError")
        session.commit_transaction()
    assert things.find_one({"_id": -2}) == {"_id": -2, "n": -2, "v": 2}


WRITES: dict[str, tuple[Callable[[Any, ClientSession], Any], dict[Any, Any]]] = {
    "updateOne": (
        lambda c, s: c.update_one({"_id": 1}, {"$set": {"v": 2}}, session=s).modified_count,
        BEFORE,
    ),
    "updateOne-with-upsert": (
        lambda c, s: (
            c.update_one({"_id": 9}, {"$set": {"n": -9}}, upsert=True, session=s).upserted_id
        ),
        {**BEFORE, 9: -9},
    ),
    "deleteOne": (
        lambda c, s: c.delete_one({"_id": 1}, session=s).deleted_count,
        {n: n for n in BEFORE if n != 1},
    ),
    "findAndModify": (
        lambda c, s: c.find_one_and_delete({"_id": 1}, session=s),
        {n: n for n in BEFORE if n != 1},
    ),
    "findAndModify-with-upsert": (
        lambda c, s: c.find_one_and_update(
            {"_id": 9},
            {"$set": {"n": 9}},
            upsert=True,
            session=s,
            return_document=ReturnDocument.AFTER,
        ),
        {**BEFORE, 9: 9},
    ),
}


@pytest.mark.parametrize(("write", "after"), WRITES.values(), ids=WRITES)
def test_writes_without_the_shard_key_in_a_transaction(
    things: Any, write: Callable[..., Any], after: dict[Any, Any]
) -> None:
    with things.database.client.start_session() as session:
        session.start_transaction()
        things.update_one({"n": -1}, {"$inc": {"v": 1}}, session=session)
        assert write(things, session)
        assert keys(things) == BEFORE
        session.commit_transaction()
    assert keys(things) == after
    assert things.find_one({"n": -1})["v"] == 2
