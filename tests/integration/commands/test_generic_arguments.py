"""Arguments that every command takes."""

from __future__ import annotations

import datetime
import socket
import struct
from typing import Any

import bson
import pytest
from bson.timestamp import Timestamp

from support.servers import RawClient, Server

READ_PREFERENCES = {
    "no mode that there is": ({"mode": "closest"}, 9),
    "too little staleness": ({"mode": "secondary", "maxStalenessSeconds": 10}, 160),
    "enough staleness": ({"mode": "secondary", "maxStalenessSeconds": 90}, None),
    "staleness below zero": ({"mode": "secondary", "maxStalenessSeconds": -1}, 2),
    "staleness of a primary": ({"mode": "primary", "maxStalenessSeconds": 120}, 2),
    "tags of a primary": ({"mode": "primary", "tags": [{"dc": "ny"}]}, 2),
    "empty tags of a primary": ({"mode": "primary", "tags": [{}]}, None),
}


@pytest.mark.parametrize("case", READ_PREFERENCES)
def test_read_preference(server: Server, db: Any, case: str) -> None:
    preference, code = READ_PREFERENCES[case]
    reply = RawClient(("127.0.0.1", server.port)).command(
        {"find": "c", "$readPreference": preference, "$db": db.name}
    )
    assert reply.get("code") == code


STRICT = {
    "find": ({"find": "c"}, None),
    "count": ({"count": "c"}, None),
    "distinct": ({"distinct": "c", "key": "a"}, 323),
    "match": ({"aggregate": "c", "pipeline": [{"$match": {}}], "cursor": {}}, None),
    "index stats": ({"aggregate": "c", "pipeline": [{"$indexStats": {}}], "cursor": {}}, 323),
    "sessions": (
        {"aggregate": 1, "pipeline": [{"$listLocalSessions": {}}], "cursor": {}, "$db": "admin"},
        323,
    ),
    "operations": (
        {"aggregate": 1, "pipeline": [{"$currentOp": {}}], "cursor": {}, "$db": "admin"},
        323,
    ),
}


@pytest.mark.parametrize("case", STRICT)
def test_strict_stable_api(server: Server, db: Any, case: str) -> None:
    command, code = STRICT[case]
    document = {"apiVersion": "1", "apiStrict": True, "$db": db.name} | command
    reply = RawClient(("127.0.0.1", server.port)).command(command | document)
    assert reply.get("code") == code


def test_the_legacy_handshake_returns_the_cluster_time(server: Server) -> None:
    with socket.create_connection(("127.0.0.1", server.port), 10) as connection:
        query = struct.pack("<i10sxii", 0, b"admin.$cmd", 0, -1) + bson.encode({"isMaster": 1})
        connection.sendall(struct.pack("<iiii", 16 + len(query), 1, 0, 2004) + query)
        size, _, to, opcode = struct.unpack("<iiii", connection.recv(16, socket.MSG_WAITALL))
        reply = bson.decode(connection.recv(size - 16, socket.MSG_WAITALL)[20:])
    assert (to, opcode, reply["ok"]) == (1, 1, 1.0)
    assert reply["operationTime"] <= reply["$clusterTime"]["clusterTime"]


def test_connections_are_counted_in_int32(server: Server) -> None:
    reply = RawClient(("127.0.0.1", server.port)).reply_to({"serverStatus": 1, "$db": "admin"})
    assert b"\x10totalCreated\x00" in reply


_UUID = bson.Binary(b"i" * 16, 4)
SESSIONS = {
    "an id": ({"id": _UUID}, None),
    "an id and its user": ({"id": _UUID, "uid": b"u" * 32}, None),
    "an id within a session": (
        {"id": _UUID, "txnNumber": bson.Int64(1), "txnUUID": bson.Binary(b"t" * 16, 4)},
        None,
    ),
    "no id": ({"uid": b"u" * 32}, 40414),
    "a user that is no digest": ({"id": _UUID, "uid": b"u"}, 12),
    "a user that is a name": ({"id": _UUID, "uid": "u"}, 14),
    "a number that is a text": ({"id": _UUID, "txnNumber": "1"}, 14),
    "something else": ({"id": _UUID, "user": 1}, 40415),
}


@pytest.mark.parametrize("case", SESSIONS)
def test_session_ids(server: Server, db: Any, case: str) -> None:
    lsid, code = SESSIONS[case]
    reply = RawClient(("127.0.0.1", server.port)).command(
        {"find": "c", "lsid": lsid, "$db": db.name}
    )
    assert reply.get("code") == code


def test_the_same_id_of_another_user_is_another_session(server: Server, db: Any) -> None:
    client = RawClient(("127.0.0.1", server.port))
    insert = {"insert": "c", "txnNumber": bson.Int64(1), "$db": db.name}
    users: list[dict[str, Any]] = [{}, {"uid": b"u" * 32}, {}]
    for number, user in enumerate(users):
        lsid = {"id": _UUID, **user}
        client.command({**insert, "documents": [{"_id": number}], "lsid": lsid})
    assert [row["_id"] for row in db.c.find()] == [0, 1]


BETWEEN_SERVERS = {
    "databaseVersion": {"e": 1},
    "fromRouter": True,
    "$attempt": 2,
    "$pastRanges": 1,
    "$upserted": 1,
    "runtimeConstants": {"localNow": datetime.datetime(2000, 1, 1), "clusterTime": Timestamp(1, 1)},
}


@pytest.mark.parametrize("name", BETWEEN_SERVERS)
def test_internal_fields_from_a_client_are_unknown(server: Server, db: Any, name: str) -> None:
    command = {"count": "c", name: BETWEEN_SERVERS[name], "$db": db.name}
    reply = RawClient(("127.0.0.1", server.port)).command(command)
    assert (reply.get("code"), reply.get("errmsg")) == (
        40415,
        f"BSON field 'count.{name}' is an unknown field.",
    )


@pytest.mark.parametrize(
    "command",
    [
        {"find": "c", "tailable": False},
        {"find": "c", "min": {}},
        {"create": "x", "size": 4096},
        {"aggregate": "c", "pipeline": [], "cursor": {}, "explain": False},
        {"update": "c", "updates": [{"q": {}, "u": {"$set": {"a": 1}}, "sort": {"a": 1}}]},
        {"collMod": "c", "index": {"name": "a", "unique": True}},
    ],
    ids=lambda command: next(iter(command)),
)
def test_fields_outside_the_stable_api(server: Server, db: Any, command: dict[str, Any]) -> None:
    document = command | {"apiVersion": "1", "$db": db.name}
    client = RawClient(("127.0.0.1", server.port))
    assert client.command(document | {"apiStrict": True}).get("code") == 323
    assert client.command(document).get("code") != 323


def test_a_client_cannot_send_the_fields_of_a_router(db):
    assert db.command({"find": "c", "$execution": 1}, check=False)["code"] == 40415


def test_function_belongs_to_api_version_1(db):
    db.c.insert_one({"_id": 1})
    doubled = {
        "$function": {"body": "function(n) { return 2 * n }", "args": ["$_id"], "lang": "js"}
    }
    command = {"aggregate": "c", "pipeline": [{"$set": {"n": doubled}}], "cursor": {}}
    reply = db.command(command, apiVersion="1", apiStrict=True)
    assert reply["cursor"]["firstBatch"] == [{"_id": 1, "n": 2}]
