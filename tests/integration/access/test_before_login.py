"""Unauthenticated clients: the few commands they may run, and their malformed input."""

from __future__ import annotations

import struct
import zlib
from typing import Any

import bson
import pytest
from bson.binary import Binary

from psdb_base.errors import Code
from support.servers import RawClient, Server

ALLOWED = (
    "authenticate",
    "connectionStatus",
    "hello",
    "isMaster",
    "listCommands",
    "ping",
    "saslContinue",
    "saslStart",
)
"""The commands that mongod accepts without authentication."""
REFUSED = (
    "abortTransaction",
    "aggregate",
    "buildInfo",
    "createUser",
    "endSessions",
    "features",
    "find",
    "getLog",
    "getMore",
    "insert",
    "killCursors",
    "listDatabases",
    "logout",
    "refreshSessions",
    "startSession",
    "usersInfo",
    "whatsmyuri",
)
NOT_A_LOGIN: list[Any] = [None, 1, "", "x", [], [1], {}, {"a": {"b": [1]}}, Binary(b"\xff" * 99)]
FIELDS = {
    "saslStart": ("mechanism", "payload", "options", "db"),
    "saslContinue": ("conversationId", "payload"),
    "authenticate": ("mechanism", "user", "db"),
}


@pytest.fixture
def unauthenticated(guarded: Server) -> RawClient:
    return RawClient(("127.0.0.1", guarded.port))


@pytest.mark.sweep("shardsvr")
def test_commands_allowed_before_authentication(unauthenticated: RawClient) -> None:
    unauthenticated.command(
        {"usersInfo": 1, "$db": "admin"}
    )  # the server checks whether any user exists
    for name in ALLOWED:
        assert (
            unauthenticated.command({name: 1, "$db": "admin"}).get("code") != Code.UNAUTHORIZED
        ), name
    for name in REFUSED:
        reply = unauthenticated.command({name: 1, "$db": "admin"})
        assert reply["code"] == Code.UNAUTHORIZED, name
        assert reply["errmsg"] == f"Command {name} requires authentication"


def test_malformed_authentication_gets_an_error(unauthenticated: RawClient) -> None:
    begin = {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=root,r=abc"}
    whole = {
        "saslStart": begin,
        "saslContinue": {"saslContinue": 1, "conversationId": 1, "payload": b"c=biws,r=a,p=AAAA"},
        "authenticate": {"authenticate": 1, "mechanism": "MONGODB-X509"},
    }
    for name, fields in FIELDS.items():
        for field in fields:
            for value in NOT_A_LOGIN:
                sent = whole[name] | {field: value}
                if name == "saslContinue":
                    unauthenticated.command(begin | {"$db": "admin"})
                reply = unauthenticated.command(sent | {"$db": "admin"})
                assert reply.get("code") != Code.INTERNAL_ERROR, sent
                hello = {"hello": 1, "speculativeAuthenticate": sent, "$db": "admin"}
                assert unauthenticated.command(hello)["ok"] == 1, sent
    info = unauthenticated.command({"connectionStatus": 1, "$db": "admin"})["authInfo"]
    assert info["authenticatedUsers"] == []


def test_message_size_is_limited(guarded: Server) -> None:
    small, large = RawClient(("127.0.0.1", guarded.port)), RawClient(("127.0.0.1", guarded.port))
    assert small.command({"ping": 1, "comment": "x" * 16_000, "$db": "admin"})["ok"] == 1
    assert large.command({"hello": 1, "$db": "admin"})["ok"] == 1
    reply = large.command({"ping": 1, "comment": "x" * 17_000, "$db": "admin"})
    assert reply["code"] == Code.PROTOCOL_ERROR
    with pytest.raises((AssertionError, OSError)):
        large.command({"ping": 1, "$db": "admin"})


def nested(depth: int) -> bytes:
    """Return `{ping: 1, $db: "admin", comment: {a: {a: …}}}`."""
    inner = b"\x05\x00\x00\x00\x00"
    for _ in range(depth):
        inner = struct.pack("<i", len(inner) + 8) + b"\x03a\x00" + inner + b"\x00"
    front = bson.encode({"ping": 1, "$db": "admin"})[4:-1]
    body = front + b"\x03comment\x00" + inner + b"\x00"
    return struct.pack("<i", len(body) + 4) + body


@pytest.mark.parametrize("depth", [150, 1900])
def test_nesting_depth_is_limited(guarded: Server, depth: int) -> None:
    anonymous = RawClient(("127.0.0.1", guarded.port))
    body = nested(depth)
    reply = anonymous.exchange(struct.pack("<iiiiIB", 21 + len(body), 1, 0, 2013, 0, 0) + body)
    assert (reply["ok"] == 1) == (depth < 200)
    assert reply.get("code") != Code.INTERNAL_ERROR
    assert RawClient(("127.0.0.1", guarded.port)).command({"ping": 1, "$db": "admin"})["ok"] == 1


@pytest.mark.parametrize("said", [0, 5, 2**20, 2**31 - 1, -1])
def test_a_wrong_length_in_a_compressed_message(guarded: Server, said: int) -> None:
    anonymous = RawClient(("127.0.0.1", guarded.port))
    anonymous.command({"hello": 1, "compression": ["zlib"], "$db": "admin"})
    body = struct.pack("<IB", 0, 0) + bson.encode({"ping": 1, "$db": "admin"})
    packed = zlib.compress(body)
    head = struct.pack("<iiiiiiB", 25 + len(packed), 2, 0, 2012, 2013, said, 2)
    reply = anonymous.exchange(head + packed)
    assert reply["ok"] == 0
    assert len(str(reply)) < 400  # no server memory is disclosed
    assert RawClient(("127.0.0.1", guarded.port)).command({"ping": 1, "$db": "admin"})["ok"] == 1
