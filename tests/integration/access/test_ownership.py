"""A user can neither see nor kill another user's cursors, sessions and operations."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import bson
import pytest
from bson.binary import Binary
from bson.int64 import Int64
from pymongo import MongoClient

from integration.access.conftest import logged_in
from psdb_base.identifiers.session_id import digest_of
from support.errors import code_of
from support.servers import Server

Client = MongoClient[dict[str, Any]]


@pytest.fixture(scope="module")
def users(guarded: Server) -> Iterator[tuple[Client, Client, Client]]:
    """Provide the administrator and two users with equal privileges."""
    with logged_in(guarded, "root") as root:
        roles = [{"role": "readWrite", "db": "x"}]
        for name in ("ada", "bob"):
            root.admin.command("createUser", name, pwd="p", roles=roles)
        root.x.things.insert_many([{"_id": number} for number in range(300)])
        with logged_in(guarded, "ada") as ada, logged_in(guarded, "bob") as bob:
            yield root, ada, bob


@pytest.mark.long
def test_cursors(users: tuple[Client, Client, Client]) -> None:
    root, ada, bob = users
    cursor = ada.x.things.find({}, batch_size=10)
    next(cursor)
    number = Int64(cursor.cursor_id or 0)
    more = {"getMore": number, "collection": "things"}
    assert code_of(lambda: bob.x.command(more)) == 13
    assert code_of(lambda: root.x.command(more)) == 13
    kill = {"killCursors": "things", "cursors": [number]}
    assert code_of(lambda: bob.x.command(kill)) == 13
    assert len(list(cursor)) == 299
    other = ada.x.things.find({}, batch_size=10)
    next(other)
    killed = root.x.command({"killCursors": "things", "cursors": [Int64(other.cursor_id or 0)]})
    assert killed["cursorsKilled"] == [other.cursor_id]


def test_sessions(users: tuple[Client, Client, Client]) -> None:
    root, ada, bob = users
    uid = digest_of("ada", "admin")
    with ada.start_session() as session:
        ada.x.things.find_one(session=session)
        own = ada.admin.aggregate([{"$listLocalSessions": {}}]).to_list()
        assert {row["_id"]["uid"] for row in own} == {uid}
        assert session.session_id["id"] in {row["_id"]["id"] for row in own}
        others = bob.admin.aggregate([{"$listLocalSessions": {}}]).to_list()
        assert session.session_id["id"] not in {row["_id"]["id"] for row in others}
        cursor = ada.x.things.find({}, batch_size=10, session=session)
        next(cursor)
        bob.admin.command("killSessions", [session.session_id])  # Bob's session with the same id
        bob.admin.command("killSessions", [])
        assert len(list(cursor)) == 299
        cursor = ada.x.things.find({}, batch_size=10, session=session)
        next(cursor)
        ada.admin.command("killSessions", [])
        assert code_of(lambda: list(cursor)) == 43
    everybodys = root.admin.aggregate([{"$listLocalSessions": {"allUsers": True}}]).to_list()
    assert uid in {row["_id"].get("uid") for row in everybodys}


def test_operations(users: tuple[Client, Client, Client]) -> None:
    _root, ada, bob = users
    own = ada.admin.aggregate([{"$currentOp": {"localOps": True}}]).to_list()
    assert [row["effectiveUsers"] for row in own] == [[{"user": "ada", "db": "admin"}]]
    assert code_of(lambda: bob.admin.command("currentOp")) == 13
    assert code_of(lambda: bob.admin.command("killOp", op=123_456)) == 13


def test_user_roles_variable_has_the_callers_roles(users: tuple[Client, Client, Client]) -> None:
    _root, ada, _bob = users
    role = {"_id": "x.readWrite", "role": "readWrite", "db": "x"}
    assert ada.x.things.find_one({}, {"_id": 0, "roles": "$$USER_ROLES"}) == {"roles": [role]}
    allowed = {"$expr": {"$in": ["x.readWrite", "$$USER_ROLES._id"]}}
    assert ada.x.things.count_documents(allowed) == 300
    assert (
        ada.x.things.update_one(
            {"_id": 1}, [{"$set": {"by": {"$first": "$$USER_ROLES.role"}}}]
        ).modified_count
        == 1
    )
    # A client cannot grant itself roles by setting the variable.
    forged = {"$impersonatedRoles": [{"role": "root", "db": "admin"}]}
    found = ada.x.command(
        {
            "find": "things",
            "filter": {},
            "limit": 1,
            "projection": {"r": "$$USER_ROLES.role"},
            "$audit": forged,
        }
    )
    assert found["cursor"]["firstBatch"][0]["r"] == ["readWrite"]


def test_a_retried_write_is_done_once(users: tuple[Client, Client, Client]) -> None:
    _root, ada, bob = users
    lsid = {"id": Binary(b"0123456789abcdef", 4)}
    write = {
        "update": "things",
        "updates": [{"q": {"_id": 7}, "u": {"$inc": {"n": 1}}}],
        "lsid": lsid,
        "txnNumber": Int64(1),
    }
    for client in (ada, ada, bob):  # Bob's session is a different one, even with the same id
        with client._conn_for_writes(None, operation="update") as connection:
            reply = connection.command("x", bson.SON(write))
            assert reply["n"] == 1
    assert ada.x.things.find_one({"_id": 7})["n"] == 2


@pytest.mark.parametrize(
    ("db", "command"),
    [
        *(
            ("admin", {"aggregate": 1, "pipeline": [{stage: {}}], "cursor": {}})
            for stage in ("$listSampledQueries", "$querySettings", "$shardedDataDistribution")
        ),
        (
            "x",
            {
                "aggregate": "things",
                "cursor": {},
                "pipeline": [{"$unionWith": {"coll": "things", "pipeline": [{"$indexStats": {}}]}}],
            },
        ),
        ("x", {"explain": {"findandmodify": "things", "remove": True}}),
        ("config", {"find": "system.shardLogins"}),
    ],
)
def test_a_reader_cannot_write_through_other_commands(guarded: Server, users, db, command) -> None:
    root = users[0]
    if not root.admin.command("usersInfo", "reader")["users"]:
        roles = ["readAnyDatabase", {"role": "read", "db": "config"}]
        root.admin.command("createUser", "reader", pwd="p", roles=roles)
    with logged_in(guarded, "reader") as reader:
        assert code_of(lambda: reader[db].command(command)) == 13


@pytest.mark.long
def test_revocation_applies_to_the_fast_path(guarded: Server, users) -> None:
    root, roles = users[0], [{"role": "read", "db": "x"}]
    root.admin.command("createUser", "often", pwd="p", roles=roles)
    with logged_in(guarded, "often") as often:
        before = root.admin.command("serverStatus")["load"]["expressRequests"]
        assert [often.x.things.find_one(n)["_id"] for n in range(20)] == list(range(20))
        assert root.admin.command("serverStatus")["load"]["expressRequests"] > before
        root.admin.command("revokeRolesFromUser", "often", roles=roles)
        for _ in range(20):
            assert code_of(lambda: often.x.things.find_one(1)) == 13
