"""Passwords are never stored or displayed, and cluster times cannot be forged."""

from __future__ import annotations

from typing import Any

import pytest
from bson import SON
from bson.binary import Binary
from bson.int64 import Int64
from bson.timestamp import Timestamp
from pymongo import MongoClient

from psdb.terminal.passwords import without_passwords
from psdb_base.errors import Code
from support.servers import RawClient, Server

SECRET = "hush-hush-31"


@pytest.mark.long
def test_a_password_is_never_stored_or_logged(
    guarded: Server, root: MongoClient[dict[str, Any]]
) -> None:
    root.x.command("profile", 2) if "up" not in guarded.arguments else None
    root.x.command("createUser", "hidden", pwd=SECRET, roles=["read"])
    with MongoClient(guarded.uri, username="hidden", password=SECRET, authSource="x") as hidden:
        hidden.x.things.find_one()
        with pytest.raises(Exception, match="not authorized") as refused:
            hidden.x.command("createUser", "other", pwd=SECRET, roles=[])
        assert SECRET not in str(refused.value)
    root.x.command("updateUser", "hidden", pwd=SECRET + "2")
    shown = [
        root.admin.command("getCmdLineOpts"),
        root.admin.command("getLog", "global"),
        root.admin.command("usersInfo", 1, showCredentials=True),
        profile := list(root.x["system.profile"].find()),
    ]
    if "up" not in guarded.arguments:
        assert [entry["user"] for entry in profile if entry["ns"] == "x.things"] == ["hidden@x"]
    assert SECRET not in str(shown)
    assert SECRET not in guarded.log_text()
    for path in guarded.dbpath.rglob("*"):
        assert not path.stat().st_mode & 0o077, path
        if path.is_file():
            assert SECRET.encode() not in path.read_bytes(), path


def test_an_operation_shows_no_password(guarded: Server) -> None:
    from psdb_server.dispatch.operations import Operation
    from psdb_world.real import RealClock

    operation = Operation(1, RealClock(), None, "createUser", "x")
    operation.command = {"createUser": "a", "pwd": SECRET, "roles": []}
    assert operation.describe("here")["command"] == {"createUser": "a", "pwd": "xxx", "roles": []}


def test_passwords_on_a_command_line() -> None:
    given = [
        "status",
        "mongodb://ada:s%40x@h:1/?a=b",
        "-p",
        "x",
        "--password=y",
        "--tlsClusterPassword",
        "z",
        "mongodb://ada@h",
    ]
    assert without_passwords(given) == [
        "status",
        "mongodb://ada:<password>@h:1/?a=b",
        "-p",
        "<password>",
        "--password=<password>",
        "--tlsClusterPassword",
        "<password>",
        "mongodb://ada@h",
    ]


def test_a_gossiped_cluster_time_needs_a_valid_signature(guarded: Server) -> None:
    client = RawClient(("127.0.0.1", guarded.port))

    def ping(gossip: dict[str, Any]) -> dict[str, Any]:
        return client.command(SON([("ping", 1), ("$clusterTime", gossip), ("$db", "admin")]))

    cluster_time = client.command({"ping": 1, "$db": "admin"})["$clusterTime"]
    assert ping(cluster_time)["ok"] == 1
    ahead = Timestamp(cluster_time["clusterTime"].time + 10_000, 1)
    assert ping(cluster_time | {"clusterTime": ahead})["code"] == Code.TIME_PROOF_MISMATCH
    nobodys = {"hash": Binary(bytes(20)), "keyId": Int64(0)}
    for gossip in ({"clusterTime": ahead}, {"clusterTime": ahead, "signature": nobodys}):
        assert ping(gossip)["$clusterTime"]["clusterTime"] < ahead
