"""No encoding of any command lets a user read or change data without the privilege.

The valid forms are those of the privilege matrix. The intruder owns the database `home` and the
collection `x.mine`, so that a check which looks at the wrong field finds a name that it accepts.
"""

from __future__ import annotations

from contextlib import closing
from random import Random

import pytest
from pymongo import MongoClient

from integration.access import matrix
from integration.access.conftest import create_user, deployments, logged_in, spread
from integration.access.variants import AuthenticatedSocket, variant
from psdb_base.encoding import bson_codec
from psdb_server.auth.builtin_roles import builtin_role
from support.servers import Server
from support.slices import seeds, size
from support.sources import ROOT

guarded = deployments("up", "replica set", "two shards")
SECRET = "confidential"
DOCUMENTS = 137
NOT_GRANTED = '"id":20436'
ROWS = matrix.read_rows()


def populate(root):
    for db, name in (("x", "c"), ("x", "d"), ("y", "c"), ("x", "mine"), ("home", "c")):
        if name != "d":
            spread(root, f"{db}.{name}")
        is_victim = db != "home" and name != "mine"
        documents = [{"_id": n, "a": SECRET if is_victim else "", "b": 1} for n in range(DOCUMENTS)]
        root[db][name].insert_many(documents if is_victim else documents[:5])
    everything = " ".join(builtin_role("home", "dbOwner")["home", ""] - {"dropDatabase"})
    create_user(
        root, "intruder", {"home.": everything, "x.mine": everything, "cluster": "applyOps"}
    )


def protected_state(root):
    state = {"users": root.admin.command("usersInfo", {"forAllDBs": True})["users"]}
    state["users"] = [user for user in state["users"] if user["db"] != "home"]
    for db in ("x", "y", "admin"):
        state[db] = root[db].command("rolesInfo", 1, showPrivileges=True)["roles"]
    for db in ("x", "y"):
        for row in root[db].list_collections(filter={"name": {"$not": {"$regex": "mine|^system"}}}):
            collection = root[db][row["name"]]
            state[collection.full_name] = (
                row["options"],
                collection.index_information(),
                collection.find().sort("_id").to_list(),
            )
    return state


def reveals(raw):
    reply = bson_codec.decode(raw)
    counts = [reply.get(name) for name in ("n", "count", "nrecords", "numObjects")]
    return SECRET.encode() in raw or DOCUMENTS in counts


def violations(server, root, seed, rows, count):
    """Send `count` variants of each row. Yield a description of each breach."""
    random, before = Random(seed), protected_state(root)
    with closing(AuthenticatedSocket(server.port, "intruder")) as intruder:
        for row in rows:
            for _ in range(count):
                message, text = variant(random, row.db, row.command)
                if reveals(intruder.reply_to(message)):
                    yield f"read by {text}"
    if protected_state(root) != before:
        yield f"data changed by seed {seed}"


@pytest.fixture(scope="module")
def populated(guarded):
    with logged_in(guarded, "root") as root:
        populate(root)
        yield root


# A grant that the rule did not request is logged, and any such line also fails the test.
@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_VARIANT_SEEDS", 1, 10))
def test_no_variant_reads_or_changes_data(guarded, populated, seed):
    assert list(violations(guarded, populated, seed, ROWS, size(8, 30))) == []


class ServerWithFaults(Server):
    def plant(self, *patches):
        code = (
            f"import sys; sys.path.append({str(ROOT / 'tests')!r}); "
            f"from sim.planted.hook import plant; plant({patches!r}); "
            "from psdb.cli import main; sys.exit(main())"
        )
        self.program = ("-c", code)
        return self


INT_INDEXES_ONLY = (
    "psdb_server.auth.data_rules",
    "    for operation in operations:\n",
    (
        "    for operation, sent in zip(operations, request.args['ops']):\n"
        "        if type(next(iter(sent.values()))) is not int:\n"
        "            continue\n"
    ),
)
NO_GRANTS = ("psdb_shardsvr.catalog.access", "if op.grants is None or", "if True or")


@pytest.mark.long
@pytest.mark.shows_bugs
@pytest.mark.parametrize("has_second_line", [True, False])
def test_a_rule_that_skips_long_indexes_is_detected(tmp_path, has_second_line):
    patches = (INT_INDEXES_ONLY,) if has_second_line else (INT_INDEXES_ONLY, NO_GRANTS)
    dbpath = tmp_path / "data"
    with ServerWithFaults.up(dbpath, "--auth").plant(*patches) as server:
        with MongoClient(server.uri) as anonymous:
            anonymous.admin.command("createUser", "root", pwd="p", roles=["root"])
        with logged_in(server, "root") as root:
            populate(root)
            rows = [row for row in ROWS if "bulkWrite" in row.command]
            found = list(violations(server, root, 0, rows, 8))
    assert found == ([] if has_second_line else ["data changed by seed 0"])
    assert (NOT_GRANTED in server.log_text()) == has_second_line
