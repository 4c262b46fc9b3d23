"""`bulkWrite`: inserts are executed in batches, but each has its own result."""

from __future__ import annotations

import uuid
from typing import Any

import bson
import pytest
from bson import Binary, Int64, Regex
from pymongo import MongoClient, UpdateOne
from pymongo.monitoring import CommandListener, CommandStartedEvent

from psdb_wire.frames import build_op_msg
from support.servers import RawClient, Server


def ops(db: Any, operations: list[dict[str, Any]], **options: Any) -> dict[str, Any]:
    spaces = [{"ns": f"{db.name}.a"}, {"ns": f"{db.name}.b"}]
    return db.client.admin.command({"bulkWrite": 1, "ops": operations, "nsInfo": spaces, **options})


def insert(space: int, value: int) -> dict[str, Any]:
    return {"insert": space, "document": {"_id": value}}


MIXED = [
    insert(0, 1),
    insert(0, 2),
    insert(1, 1),
    insert(0, 1),
    insert(0, 3),
    {"update": 0, "filter": {"_id": 2}, "updateMods": {"$set": {"x": 1}}},
    {"delete": 1, "filter": {}},
    insert(1, 7),
]


def test_ordered_ends_at_the_first_error(db: Any) -> None:
    reply = ops(db, MIXED)
    rows = reply["cursor"]["firstBatch"]
    assert [(row["idx"], row["ok"], row["n"]) for row in rows] == [
        (0, 1, 1),
        (1, 1, 1),
        (2, 1, 1),
        (3, 0, 0),
    ]
    assert rows[3]["code"] == 11000
    assert (reply["nInserted"], reply["nErrors"], reply["nModified"]) == (3, 1, 0)
    assert db.a.count_documents({}) == 2


def test_unordered_continues_after_an_error(db: Any) -> None:
    reply = ops(db, MIXED, ordered=False)
    rows = reply["cursor"]["firstBatch"]
    assert [(row["idx"], row["ok"]) for row in rows] == [
        (0, 1),
        (1, 1),
        (2, 1),
        (3, 0),
        (4, 1),
        (5, 1),
        (6, 1),
        (7, 1),
    ]
    counts = ("nInserted", "nErrors", "nMatched", "nModified", "nDeleted")
    assert tuple(reply[name] for name in counts) == (5, 1, 1, 1, 1)
    assert [row["_id"] for row in db.a.find()] == [1, 2, 3]
    assert [row["_id"] for row in db.b.find()] == [7]


def test_errors_only(db: Any) -> None:
    reply = ops(db, MIXED, ordered=False, errorsOnly=True)
    assert [row["idx"] for row in reply["cursor"]["firstBatch"]] == [3]


class GetMores(CommandListener):
    """Counts the batches that a client had to fetch."""

    def __init__(self) -> None:
        self.count = 0

    def started(self, event: CommandStartedEvent) -> None:
        self.count += event.command_name == "getMore"

    def succeeded(self, event: Any) -> None:
        pass

    def failed(self, event: Any) -> None:
        pass


@pytest.mark.long
def test_results_that_exceed_a_reply_come_by_cursor(server: Server, db: Any) -> None:
    large = "x" * (8 * 1024 * 1024)
    listener = GetMores()
    with MongoClient(server.uri, event_listeners=[listener]) as client:
        result = client.bulk_write(
            [
                UpdateOne(
                    {"_id": f"{large}{n}"},
                    {"$set": {"n": n}},
                    upsert=True,
                    namespace=f"{db.name}.a",
                )
                for n in range(3)
            ],
            verbose_results=True,
        )
    assert result.upserted_count == 3
    assert [result.update_results[n].upserted_id[-1] for n in range(3)] == ["0", "1", "2"]
    assert listener.count >= 1


def test_retry_of_many_statements_has_no_effect(server: Server, db: Any) -> None:
    client = RawClient(("127.0.0.1", server.port))
    command = {
        "bulkWrite": 1,
        "ops": [insert(0, n) for n in range(600)]
        + [{"update": 0, "filter": {"_id": 5}, "updateMods": {"$inc": {"n": 1}}}],
        "nsInfo": [{"ns": f"{db.name}.a"}],
        "lsid": {"id": Binary(uuid.uuid4().bytes, 4)},
        "txnNumber": Int64(1),
        "$db": "admin",
    }
    replies = [client.command(command) for _ in range(2)]
    for reply in replies:
        assert (reply["nInserted"], reply["nErrors"], reply["nModified"]) == (600, 0, 1)
    assert db.a.count_documents({}) == 600
    assert db.a.find_one({"_id": 5}) == {"_id": 5, "n": 1}


def nested(depth):
    return 1 if not depth else {"a": nested(depth - 1)}


@pytest.mark.long
@pytest.mark.parametrize(
    "odd",
    [
        {"_id": 300, "v": float("nan")},
        {"_id": 300, "v": {"$a": 1}},
        {"v": 1, "_id": 300},
        {"_id": 300, "v": {"$ref": "c", "$id": 1}},
        {"_id": [300]},
        {"_id": 299.0},
        {"_id": {"$a": 1}},
        {"_id": 300, "v": nested(190)},
        {"_id": 300, "v": Regex("a", "xi")},
    ],
    ids=lambda odd: repr(odd)[:40],
)
def test_inserts_in_a_sequence_are_stored_as_those_of_insert(server, db, odd):
    rows = [odd if n == 300 else {"_id": n, "v": [n]} for n in range(1100)]
    client = RawClient(("127.0.0.1", server.port))

    def send(command, field, documents):
        sequence = field, list(map(bson.encode, documents))
        return client.exchange(build_op_msg(1, 0, bson.encode(command), sequences=[sequence]))

    plain = send({"insert": "b", "ordered": False, "$db": db.name}, "documents", rows)
    bulk = send(
        {
            "bulkWrite": 1,
            "nsInfo": [{"ns": f"{db.name}.a"}],
            "ordered": False,
            "errorsOnly": True,
            "$db": "admin",
        },
        "ops",
        [{"insert": 0, "document": row} for row in rows],
    )
    client.close()
    assert bulk["nInserted"] == plain["n"] >= 1099
    assert [(row["idx"], row["code"]) for row in bulk["cursor"]["firstBatch"]] == [
        (row["index"], row["code"]) for row in plain.get("writeErrors", [])
    ]
    assert b"".join(db.a.find_raw_batches()) == b"".join(db.b.find_raw_batches())
