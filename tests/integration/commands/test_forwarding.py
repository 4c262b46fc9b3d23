"""A router's validation and accounting of the commands that it forwards to shards."""

from __future__ import annotations

import threading
import time
import uuid
from typing import Any

import pytest
from bson import Binary, Timestamp
from bson.int64 import Int64
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from support.servers import RawClient, Server

Doc = dict[str, Any]
FIND: Doc = {"find": "c", "$db": "forwarding"}
INSERT: Doc = {"insert": "c", "documents": [{"x": 1}], "$db": "forwarding"}
SESSION: Doc = {"id": Binary(b"0" * 16, 4)}
WRONG = {
    "api version": FIND | {"apiVersion": "2"},
    "cluster time": FIND | {"$clusterTime": 1},
    "cluster time without its field": FIND | {"$clusterTime": {}},
    "comment is anything": FIND | {"comment": {"a": 1}},
    "max time": INSERT | {"maxTimeMS": "soon"},
    "max time below zero": FIND | {"maxTimeMS": -1},
    "read concern": FIND | {"readConcern": {"level": "always"}},
    "read concern of a write": INSERT | {"readConcern": {"level": "majority"}},
    "read concern with an unknown field": FIND | {"readConcern": {"levels": "local"}},
    "session": FIND | {"lsid": {"id": 5}},
    "session without an id": FIND | {"lsid": {}},
    "transaction number of a read": FIND | {"lsid": SESSION, "txnNumber": Int64(1)},
    "transaction number without a session": INSERT | {"txnNumber": Int64(1)},
    "write concern": INSERT | {"writeConcern": {"w": -1}},
    "write concern of a read": FIND | {"writeConcern": {"w": 1}},
    "write concern with an unknown field": INSERT | {"writeConcern": {"ww": 1}},
}


@pytest.mark.parametrize("case", WRONG)
def test_generic_arguments_are_refused_as_by_a_member(
    server: Server, member_server: Server, case: str
) -> None:
    replies = []
    for one in (server, member_server):
        client = RawClient(("127.0.0.1", one.port))
        reply = client.command(WRONG[case])
        replies.append([reply["ok"], reply.get("code"), reply.get("errmsg")])
        client.close()
    assert replies[0] == replies[1]
    assert (replies[0][0] == 1.0) is (case == "comment is anything")


def sessions(client: MongoClient[Doc]) -> list[bytes]:
    return [bytes(row["_id"]["id"]) for row in client.admin.aggregate([{"$listLocalSessions": {}}])]


def test_sessions_of_forwarded_commands_are_known_and_end(
    server: Server, client: MongoClient[Doc]
) -> None:
    lsid = {"id": Binary(uuid.uuid4().bytes, 4)}
    raw = RawClient(("127.0.0.1", server.port))
    assert raw.command(FIND | {"lsid": lsid})["ok"] == 1.0
    assert bytes(lsid["id"]) in sessions(client)
    assert raw.command({"endSessions": [lsid], "$db": "admin"})["ok"] == 1.0
    assert bytes(lsid["id"]) not in sessions(client)


def test_a_client_can_advance_the_cluster_time(server: Server) -> None:
    raw = RawClient(("127.0.0.1", server.port))
    now: Timestamp = raw.command({"ping": 1, "$db": "admin"})["$clusterTime"]["clusterTime"]
    later = Timestamp(now.time + 60, 1)
    reply = raw.command(FIND | {"$clusterTime": {"clusterTime": later}})
    assert reply["$clusterTime"]["clusterTime"] >= later
    assert raw.command({"ping": 1, "$db": "admin"})["$clusterTime"]["clusterTime"] >= later


def test_forwarded_commands_are_counted(client: MongoClient[Doc], db: Any) -> None:
    before = client.admin.command("serverStatus")["opcounters"]
    db.c.insert_many([{"x": n} for n in range(5)])
    db.c.update_one({"x": 1}, {"$set": {"y": 1}})
    db.c.delete_one({"x": 2})
    assert len(list(db.c.find({}, batch_size=3))) == 4
    after = client.admin.command("serverStatus")["opcounters"]
    assert {name: after[name] - before[name] for name in after if name != "command"} == {
        "insert": 5,
        "update": 1,
        "delete": 1,
        "query": 1,
        "getmore": 1,
    }


@pytest.mark.long
def test_a_forwarded_operation_is_killed_by_its_router_opid(
    client: MongoClient[Doc], db: Any
) -> None:
    db.c.insert_many([{"x": n} for n in range(50)])
    caught: list[OperationFailure] = []

    def slow() -> None:
        try:
            list(db.c.find({"$where": "while (true) {}"}, comment="slow"))
        except OperationFailure as error:
            caught.append(error)

    thread = threading.Thread(target=slow)
    thread.start()
    stage = [{"$currentOp": {"localOps": True}}, {"$match": {"command.comment": "slow"}}]
    deadline = time.monotonic() + 20
    rows: list[Doc] = []
    while not rows and time.monotonic() < deadline:
        rows = list(client.admin.aggregate(stage))
    assert rows[0]["ns"] == db.c.full_name
    client.admin.command("killOp", op=rows[0]["opid"])
    thread.join(20)
    assert [error.code for error in caught] == [11601]
    assert list(client.admin.aggregate(stage)) == []
