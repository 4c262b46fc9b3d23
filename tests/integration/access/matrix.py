"""The privilege matrix: which role may run which command, as recorded from MongoDB.

To record the results of the lines in `privileges.txt` that have none yet, start a replica set and a
sharded cluster of MongoDB 8.3 with authentication and a user `root` with the password `p`:

    PYTHONPATH=tests python -m integration.access.matrix MEMBER_PORT ROUTER_PORT
"""

from __future__ import annotations

import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from bson import json_util
from pymongo import MongoClient
from pymongo.errors import OperationFailure

FILE = Path(__file__).with_name("privileges.txt")
HEADER = """\
# Recorded from MongoDB {version} by matrix.py. Each line has the database and the command, the
# roles that may run it on a replica set member, and those that may run it through a router.
# `all`: every role. `-`: none. `=`: the same as on a member. `n/a`: no such command there.
"""
USERS_DB = "people"
UNAUTHORIZED = 13
UNKNOWN_COMMAND = 59

DATABASE_ROLES = ("dbAdmin", "dbOwner", "enableSharding", "read", "readWrite", "userAdmin")
ADMIN_ROLES = (
    "__queryableBackup", "__system", "backup", "clusterAdmin", "clusterManager", "clusterMonitor",
    "dbAdminAnyDatabase", "directShardOperations", "hostManager", "readAnyDatabase",
    "readWriteAnyDatabase", "restore", "root", "searchCoordinator", "userAdminAnyDatabase",
)  # fmt: skip
WRITE = "insert update remove bypassDocumentValidation"
DDL = "collMod convertToCapped createCollection createIndex dropCollection collStats validate"
CUSTOM_ROLES = {
    "nothing": {},
    "findC": {"x.c": "find"},
    "insertC": {"x.c": "insert"},
    "updateC": {"x.c": "find update"},
    "ownC": {"x.c": f"find {WRITE} {DDL}"},
    "insertD": {"x.c": "find", "x.d": "insert"},
    "updateD": {"x.c": "find", "x.d": "update"},
    "writeD": {"x.c": "find", "x.d": f"{WRITE} {DDL}"},
    "bypassC": {"x.c": "find bypassDocumentValidation", "x.d": "insert update remove"},
    "renameToD": {"x.": "renameCollectionSameDB", "x.d": "find"},
    "replayC": {"cluster": "applyOps", "x.c": "insert update remove"},
    "createRoles": {"x.": "createRole", "admin.": "createRole", "y.": "grantRole"},
    "grantAdmin": {"admin.": "createRole grantRole revokeRole"},
    "ownAccount": {f"{USERS_DB}.": "changeOwnPassword changeOwnCustomData"},
}
"""Narrow roles that separate the actions and targets which built-in roles always combine."""
ROLES = (*DATABASE_ROLES, *ADMIN_ROLES, *CUSTOM_ROLES)


class Row(NamedTuple):
    """A command, and the roles that may run it; None where MongoDB does not have the command."""

    text: str
    member: frozenset[str] | None
    router: frozenset[str] | None

    @property
    def db(self):
        return self.text.partition(" ")[0]

    @property
    def command(self):
        return json_util.loads(self.text.partition(" ")[2])


def read_rows():
    rows = []
    for line in FILE.read_text(encoding="utf-8").splitlines():
        if not line.startswith("#"):
            text, member, router = [*line.split(" | "), "n/a", "n/a"][:3]
            rows.append(Row(text, _roles(member), _roles(member if router == "=" else router)))
    return rows


def _roles(text):
    return {"n/a": None, "all": frozenset(ROLES), "-": frozenset()}.get(
        text, frozenset(text.split())
    )


def _text(roles):
    if roles is None:
        return "n/a"
    return "all" if len(roles) == len(ROLES) else " ".join(sorted(roles, key=ROLES.index)) or "-"


def privilege(name, actions):
    """Return a privilege on `cluster`, `db.` or `db.collection`, as `createRole` takes it."""
    db, _, collection = name.partition(".")
    resource = {"cluster": True} if name == "cluster" else {"db": db, "collection": collection}
    return {"resource": resource, "actions": actions.split()}


def create_users(root):
    """Create one user for each role, named after it."""
    for role, privileges in CUSTOM_ROLES.items():
        rows = [privilege(*item) for item in privileges.items()]
        root.admin.command("createRole", role, privileges=rows, roles=[])
    for role in ROLES:
        granted = {"role": role, "db": "x" if role in DATABASE_ROLES else "admin"}
        root[USERS_DB].command("createUser", role, pwd="p", roles=[granted])
    root.x.c.insert_one({"a": 1})


def connect(port, user, source=USERS_DB):
    return MongoClient(
        "127.0.0.1", port, username=user, password="p", authSource=source, directConnection=True
    )


def error_code(client, row):
    """Run the command of a row and return its error code, or 0."""
    try:
        client[row.db].command(row.command)
    except OperationFailure as error:
        return error.code
    return 0


def _record(port, rows):
    with ExitStack() as stack:
        root = stack.enter_context(connect(port, "root", "admin"))
        root[USERS_DB].command("dropAllUsersFromDatabase")
        for role in CUSTOM_ROLES:
            with suppress(OperationFailure):
                root.admin.command("dropRole", role)
        create_users(root)
        clients = {role: stack.enter_context(connect(port, role)) for role in ROLES}
        for row in rows:
            codes = {role: error_code(client, row) for role, client in clients.items()}
            allowed = {role for role, code in codes.items() if code != UNAUTHORIZED}
            yield None if UNKNOWN_COMMAND in codes.values() else allowed


def main(member_port, router_port):
    rows = read_rows()
    with connect(member_port, "root", "admin") as root:
        lines = [HEADER.format(version=root.server_info()["version"])]
    new = [row for row in rows if row.member is None and row.router is None]
    results = zip(new, _record(member_port, new), _record(router_port, new), strict=True)
    recorded = {row.text: Row(row.text, member, router) for row, member, router in results}
    for row in rows:
        text, member, router = recorded.get(row.text, row)
        lines.append(f"{text} | {_text(member)} | {'=' if member == router else _text(router)}\n")
    FILE.write_text("".join(lines), encoding="utf-8")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
