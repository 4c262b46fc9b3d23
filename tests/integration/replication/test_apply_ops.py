"""`applyOps` gives MongoDB's answers to generated entries, and completes the replay of a dump.

`apply_ops.txt` has a line for each generated command: its kind, MongoDB 8.3's outcome, and PSDB's
if `docs/reference/differences.md` describes another.
"""

from pathlib import Path

import pytest
from bson import Timestamp
from pymongo import MongoClient

from support.mongodb import Launcher, find_mongod
from support.oplog_entries import KINDS, UNKNOWN, command, ddl, delta, entry, outcomes
from support.oplog_kit import deployment, newest, oplog

LINES = Path(__file__).with_name("apply_ops.txt").read_text(encoding="utf-8").splitlines()
LOGGED = {"ts": Timestamp(1, 1)}


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    yield from deployment(tmp_path_factory.mktemp("apply_ops"))


@pytest.fixture
def db(client):
    for name in "de":
        client.drop_database(name)
    return client.d


def compare(client, kind, column):
    commands = list(KINDS[kind]())
    expected = [line.split(" | ")[column] for line in LINES if line.startswith(kind)]
    for one, actual, wanted in zip(commands, outcomes(client, commands), expected, strict=True):
        assert actual == wanted, one


@pytest.mark.sweep
@pytest.mark.parametrize("kind", KINDS)
def test_generated_entries(client, kind):
    compare(client, kind, -1)


@pytest.mark.external
@pytest.mark.long
def test_the_recorded_outcomes_are_those_of_mongodb():
    mongod = find_mongod(install=False) or pytest.skip("MongoDB is not installed")
    with (
        Launcher(mongod) as launcher,
        MongoClient("127.0.0.1", launcher.replica_set("rs0", 1), w=1) as client,
    ):
        for kind in KINDS:
            compare(client, kind, 1)


def test_logged_entries_apply_to_newer_data(client, db):
    db.create_collection("a", validator={"later": 1})
    db.b.insert_one({"_id": "replaced"})
    writes = ddl(command(delta({"i": {"x": 1}}, "deleted"), entry("i", "d.a", {"_id": 1})))
    rename = ddl({"renameCollection": "d.a", "to": "d.b", "dropTarget": UNKNOWN})
    client.admin.command(command(writes | LOGGED, rename | LOGGED))
    assert (db.list_collection_names(), list(db.b.find())) == (["b"], [{"_id": 1}])


def test_a_replay_preserves_uuids_and_logs_the_same_entries(client, db):
    def logged_since(start):
        query = {"ts": {"$gt": start}, "op": {"$ne": "n"}}
        return list(oplog(client).find(query, ["op", "ns", "ui", "o", "o2"]))

    start = newest(client)
    db.a.insert_one({"_id": 1, "$x": 1})
    db.a.update_one({}, {"$set": {"n": 1}})
    client.admin.command("renameCollection", "d.a", to="e.a")
    client.e.a.replace_one({}, {"n": 2})
    entries = logged_since(start)
    client.e.a.drop()
    start = newest(client)
    client.admin.command(command(*entries))
    assert logged_since(start) == entries
    client.admin.command(command(*entries))
    assert (client.e.list_collection_names(), client.e.a.distinct("_id")) == (["a"], [1])


def test_a_rename_without_a_copy_is_replayed_over_its_result(client, db):
    """Dumps of 0.9.0 have this entry, and a restore to an earlier time meets the live data."""
    db.a.insert_one({"_id": 1})
    client.e.a.insert_many([{"_id": 1}, {"_id": "later"}])
    source, result = (next(one.list_collections())["info"]["uuid"] for one in (db, client.e))
    rename = ddl({"renameCollection": "d.a", "to": "e.a"}, source) | {"o2": {"uuid": result}}
    client.admin.command(command(rename))
    assert next(client.e.list_collections())["info"]["uuid"] == result
    assert (client.e.list_collection_names(), client.e.a.distinct("_id")) == (["a"], [1])


def test_a_diff_cannot_request_an_array_beyond_the_size_limit(client, db):
    db.a.insert_one({"_id": 1, "l": []})
    reply = client.admin.command(command(delta({"sl": {"a": True, "l": 2**31 - 1}})), check=False)
    assert (reply["code"], db.a.find_one()) == (10334, {"_id": 1, "l": []})


def test_an_invalid_view_replaces_nothing(client, db):
    options = db.create_collection("v", viewOn="a", collation={"locale": "fr"}).options()
    for fields, code in (
        ({}, 182),
        ({"viewOn": "b", "pipeline": [{"$none": 1}]}, 40324),
        ({"viewOn": "b", "pipeline": [], "collation": {"locale": "none"}}, 2),
    ):
        change = entry("i", "d.system.views", {"_id": "d.v", **fields})
        assert client.admin.command(command(change), check=False)["code"] == code
        assert db.v.options() == options
