"""Numeric command arguments accept every numeric type and never cause an internal error."""

from __future__ import annotations

import math
from typing import Any, Final

import pytest
from bson import Decimal128
from bson.int64 import Int64
from pymongo.database import Database

from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from support.servers import RawClient, Server

Doc = dict[str, Any]
D = Decimal128
NAN, INFINITY = math.nan, math.inf
COUNT: Final = {"count": "c"}
FIND: Final = {"find": "c"}
LIST: Final = {"aggregate": "c", "pipeline": []}
WRITE: Final = {"insert": "c", "documents": [{}]}
ONE: Final[Doc] = {"n": 1}
TWO: Final[Doc] = {"n": 2}
NONE: Final[Doc] = {"n": 0}

ROWS: Final[list[tuple[Doc, int | Doc]]] = [
    # A time limit has 31 bits. A double must be integral, and a decimal is rounded.
    *(({**FIND, "maxTimeMS": value}, 0) for value in (0, 1000.0, D("-0"), None)),
    *(({**FIND, "maxTimeMS": value}, 9) for value in (1.5, NAN, INFINITY, D("1000.5"), D("NaN"))),
    *(({**FIND, "maxTimeMS": value}, 2) for value in (-1, D("-1"), Int64(2**31))),
    *(({**COUNT, "maxTimeMS": value}, 14) for value in ("1000", True)),
    # Counts are truncated or rounded half to even. NaN is 0, and infinity exceeds any count.
    ({**COUNT, "skip": 1.9}, TWO),
    ({**COUNT, "skip": D("1.5")}, ONE),
    ({**COUNT, "skip": NAN}, {"n": 3}),
    ({**COUNT, "skip": D("1E+6000")}, NONE),
    ({**COUNT, "skip": -0.9}, {"n": 3}),
    ({**COUNT, "skip": D("-0.6")}, 2),
    ({**COUNT, "skip": -INFINITY}, 2),
    ({**COUNT, "limit": D("-2")}, TWO),
    ({**COUNT, "limit": 1.5}, 9),
    ({**COUNT, "limit": NAN}, 9),
    ({**COUNT, "limit": "1"}, 2),
    ({**FIND, "limit": D("1.5"), "skip": D("0.5"), "batchSize": INFINITY}, 0),
    ({**FIND, "limit": Int64(2**63 - 1), "skip": Int64(2**63 - 1)}, 0),
    ({**FIND, "limit": -1}, 2),
    *(({**LIST, "cursor": {"batchSize": value}}, 0) for value in (D("1.5"), D("NaN"), None, 0.5)),
    *(({**LIST, "cursor": {"batchSize": value}}, 2) for value in (-1, D("-0.51"), -INFINITY)),
    # Write concerns.
    *(({**WRITE, "writeConcern": {"w": w}}, 0) for w in (D("1"), 1.9, D("0.9"), -0.9, "majority")),
    *(({**WRITE, "writeConcern": {"w": w}}, 9) for w in (NAN, D("NaN"), INFINITY, -1, 51, True)),
    *(({**WRITE, "writeConcern": {"wtimeout": t}}, 0) for t in (D("5000"), NAN, -1, "x", None)),
    *(({**WRITE, "writeConcern": {"wtimeout": t}}, 9) for t in (INFINITY, Int64(2**31))),
    *(({**WRITE, "writeConcern": {"j": j}}, 0) for j in (D("1"), NAN, False, None)),
    ({**WRITE, "writeConcern": {"j": "true"}}, 14),
    # Sizes.
    *(({"dbStats": 1, "scale": scale}, 0) for scale in (D("1024"), 1.9)),
    *(({"dbStats": 1, "scale": scale}, 2) for scale in (0, 0.5, D("NaN"), -1)),
    ({"create": "x", "capped": True, "size": NAN}, 2),
    ({"create": "x", "capped": True, "size": 4096, "max": INFINITY}, 2),
    ({"create": "x", "capped": True, "size": D("1.5"), "max": D("NaN")}, 0),
    (
        {
            "createIndexes": "c",
            "indexes": [{"key": {"d": 1}, "name": "d", "expireAfterSeconds": NAN}],
        },
        67,
    ),
]


@pytest.fixture(params=["router", "member"])
def database(request: pytest.FixtureRequest) -> Any:
    """Provide a collection of three documents, with and without a router."""
    name = "db" if request.param == "router" else "member_db"
    found: Database[Doc] = request.getfixturevalue(name)
    found.c.insert_many([{"_id": number} for number in range(3)])
    return found


def test_numeric_types_match_mongodb(database: Any) -> None:
    host, port = database.client.address
    client = RawClient((host, port))
    as_text = ({**FIND, "maxTimeMS": "1000"}, 14)
    for command, expected in (*ROWS, as_text):
        reply = client.command({**command, "$db": database.name})
        if isinstance(expected, int):
            assert reply.get("code", 0) == expected, (command, reply)
        else:
            assert {name: reply.get(name) for name in expected} == expected, (command, reply)
        if command is not FIND and "insert" in command:
            database.c.delete_many({"_id": {"$type": "objectId"}})


ODD: Final = (
    D("1"),
    D("1.5"),
    D("NaN"),
    D("Infinity"),
    D("1E+6000"),
    D("0"),
    NAN,
    INFINITY,
    -INFINITY,
    0,
    -1,
    1.5,
    Int64(2**63 - 1),
    Int64(-(2**63)),
    1e300,
)
_NOT_ALONE: Final = frozenset(
    {
        "dropDatabase",
        "fsync",
        "fsyncUnlock",
        "logRotate",
        "profile",
        "setFeatureCompatibilityVersion",
        "setUserWriteBlockMode",
        "shutdown",
    }
)
"""Commands that other tests on the same server would notice."""
_REQUIRED: Final[Doc] = {"array": [], "bool": True, "object": {}, "objects": [], "string": "c"}


def requests(command: Command, db: str) -> list[Doc]:
    """Return requests that each have an unusual number in one field."""
    target = "c" if command.target == "string" else 1
    base = {command.name: target, "$db": "admin" if command.admin_only else db}
    required = {one.name: _REQUIRED.get(one.kind, 1) for one in command.fields if one.required}
    names = [command.name, *(one.name for one in command.fields), "maxTimeMS"]
    return [{**base, **required, name: number} for name in names for number in ODD]


@pytest.mark.long
@pytest.mark.parametrize("table", [ROUTER_COMMANDS, MEMBER_COMMANDS], ids=["router", "member"])
def test_no_number_is_an_internal_error(
    table: CommandTable, server: Server, member_server: Server
) -> None:
    tested_server = server if table is ROUTER_COMMANDS else member_server
    client = RawClient(("127.0.0.1", tested_server.port))
    for name, command in table.items():
        if command.run is None or name in _NOT_ALONE or name.startswith(("_", "replSet")):
            continue
        for request in requests(command, "numbers"):
            reply = client.command(request)
            assert reply.get("code") != 1, (request, reply)
    client.command({"dropDatabase": 1, "$db": "numbers"})
