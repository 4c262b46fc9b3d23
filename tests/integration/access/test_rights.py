"""Every command with every built-in role: who may run what, on a router and on a member."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from bson import SON, json_util
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from integration.access.conftest import logged_in
from psdb_base.errors import Code
from psdb_server.auth.builtin_roles import OF_ADMIN, OF_EVERY_DATABASE
from support.servers import Server

ROWS = [
    line.split(" | ")
    for line in (Path(__file__).parent / "rights.txt").read_text(encoding="utf-8").splitlines()
    if not line.startswith("#")
]
OPTIONS = json_util.DEFAULT_JSON_OPTIONS.with_options(document_class=SON)
ROLES = sorted({*OF_EVERY_DATABASE, *OF_ADMIN} - {"__system", "directShardOperations"})
NOT_HERE = {int(Code.COMMAND_NOT_FOUND), int(Code.NOT_IMPLEMENTED)}


def make_users(root: MongoClient[dict[str, Any]]) -> dict[str, str]:
    """Make a user for each role, named like it, but for `root`; return their databases."""
    homes = {role: "x" if role in OF_EVERY_DATABASE else "admin" for role in ROLES}
    for role, home in homes.items():
        if role == "root":
            continue
        root[home].command("createUser", role, pwd="p", roles=[role])
    return homes


def test_who_may_run_what(guarded: Server, root: MongoClient[dict[str, Any]]) -> None:
    homes = make_users(root)
    root.x.c.insert_one({"a": 1})
    clients = {role: logged_in(guarded, role, home) for role, home in homes.items()}
    wrong = []
    for what, allowed in ROWS:
        db, _, text = what.partition(" ")
        command = json_util.loads(text, json_options=OPTIONS)
        expected = set(ROLES) if allowed == "all" else set(allowed.split())
        for role, client in clients.items():
            code = 0
            try:
                client[db].command(command)
            except OperationFailure as error:
                code = error.code or 0
            if code in NOT_HERE or (db == "local" and code == Code.ILLEGAL_OPERATION):
                continue  # a router has fewer commands, and no database of its own
            if (code != Code.UNAUTHORIZED) != (role in expected):
                wrong.append((what, role, code))
    for client in clients.values():
        client.close()
    assert not wrong
