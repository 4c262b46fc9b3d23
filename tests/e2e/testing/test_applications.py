"""The fixtures under applications that have their own clients, and tests that do not clean up."""

from __future__ import annotations

import gzip
import random
import socket
import sys

import pytest

from psdb.testing import ReplicaSet, users
from psdb.testing.hosts import with_database
from psdb.testing.seeding import SeedError, seed
from support.forking import run_psdb
from support.plugin_kit import run
from support.replication_kit import free_ports

PRELUDE = """
import asyncio, pymongo, pytest
kept = []

def works(db):
    assert db.list_collection_names() == []
    with pymongo.timeout(20):
        db.c.insert_many([{}, {}, {}])
        db.client.common.c.update_one({"_id": 1}, {"$inc": {"n": 1}}, upsert=True)

def begin(collection):
    kept.append(session := collection.database.client.start_session())
    session.start_transaction()
    collection.update_one({}, {"$inc": {"n": 1}}, session=session)

def fail(client, *names):
    data = {"failCommands": names, "errorCode": 8}
    client.admin.command("configureFailPoint", "failCommand", mode="alwaysOn", data=data)
"""
LEFTOVERS = [
    "mongo_db.client.close()",
    "begin(mongo_db.c)",
    "begin(mongo_db.client.common.c)",
    "begin(mongo_client.get_default_database().c); mongo_client.close()",
    "begin(pymongo.MongoClient(mongo_uri).get_default_database().c)",
    "kept.append(cursor := mongo_db.c.find(batch_size=2)); next(cursor)",
    "kept.append(mongo_db.watch())",
    "fail(mongo_client, 'insert', 'dropDatabase')",
    "[mongo_db.client.admin.command('fsync', lock=True) for _ in range(2)]",
    "begin(mongo_db.c); fail(mongo_client, 'killSessions', 'aggregate')",
]


def untidy_tests(seed):
    lines = LEFTOVERS * 2
    random.Random(seed).shuffle(lines)
    return PRELUDE + "".join(
        f"def test_{number}(mongo_db, mongo_client, mongo_uri):\n    works(mongo_db)\n    {line}\n"
        for number, line in enumerate([*lines, "pass"])
    )


@pytest.mark.long
@pytest.mark.parametrize(
    "flags",
    [
        "-o psdb_members=1",
        pytest.param("-o psdb_users=app:p@ss:root", marks=pytest.mark.long),
        pytest.param("--psdb-deployment=cluster -o psdb_users=a:b:root", marks=pytest.mark.long),
    ],
)
def test_no_leftover_reaches_the_next_test(tmp_path, flags):
    assert "21 passed in" in run(tmp_path, *flags.split(), tests=untidy_tests(flags))


LOCKED_OUT = """
def test_handshakes_fail(mongo_db):
    fail(mongo_db.client, "hello", "isMaster", "insert")

def test_writes_are_blocked(mongo_db):
    works(mongo_db)
    mongo_db.client.admin.command({"setUserWriteBlockMode": 1, "global": True})

def test_next(mongo_db):
    works(mongo_db)
"""


@pytest.mark.long
@pytest.mark.parametrize("user", ["", "app:secret:root"])
def test_failing_handshakes_and_write_blocks_end(tmp_path, user):
    flags = ("-opsdb_members=1", f"-opsdb_users={user}")
    assert "3 passed in" in run(tmp_path, *flags, tests=PRELUDE + LOCKED_OUT)


@pytest.mark.long
def test_another_server_keeps_what_is_not_the_tests(tmp_path):
    tests = untidy_tests(1) + "def test_own(psdb_replica_set): pass"
    with ReplicaSet(1, users=["shop/app:secret:root@admin"]) as server:
        client = server.client()
        with client.start_session() as session, session.start_transaction():
            client.other.c.insert_one({}, session=session)
            output = run(tmp_path, "--psdb-uri", server.uri, tests=tests)
        assert "21 passed, 1 skipped in" in output
        assert "--psdb-uri skipped 1 test(s)" in output
        assert {*client.list_database_names()} - {"admin", "config", "local"} == {"common", "other"}


@pytest.mark.long
def test_each_run_has_its_own_names(tmp_path, standalone):
    tests = """
import os
def test_it(mongo_db):
    print("found", mongo_db.c.count_documents({}), flush=True)
    mongo_db.c.insert_one({})
    os._exit(1)
"""
    for _ in range(2):
        assert "found 0" in run(tmp_path, "-s", "--psdb-uri", standalone.uri, tests=tests)
    standalone.reset()


OTHER_OWNERS = """
import gc, subprocess, sys

@pytest.mark.asyncio(loop_scope="session")
async def test_session_loop(async_mongo_db):
    await async_mongo_db.c.insert_one({})

def test_own_loop(async_mongo_db):
    asyncio.run(async_mongo_db.c.insert_one({}))

def test_fault(psdb_replica_set):
    psdb_replica_set.fail_command(close_connection=True)

def test_other_process(mongo_db, mongo_uri):
    gc.collect()
    works(mongo_db)
    program = f"import pymongo; pymongo.MongoClient({mongo_uri!r}).admin.command('fsync', lock=1)"
    subprocess.run([sys.executable, "-c", program], check=True)

@pytest.fixture(scope="module")
def failing_counts(mongo_server_uri):
    with pymongo.MongoClient(mongo_server_uri) as client:
        fail(client, "count")

@pytest.mark.parametrize("attempt", range(2))
def test_a_wider_fixture_keeps_its_fail_point(mongo_db, failing_counts, attempt):
    works(mongo_db)
    with pytest.raises(pymongo.errors.OperationFailure):
        mongo_db.c.estimated_document_count()
"""


@pytest.mark.long
def test_other_loops_processes_and_scopes(tmp_path):
    assert "6 passed in" in run(tmp_path, "-Werror::ResourceWarning", tests=PRELUDE + OTHER_OWNERS)


SETTINGS = """
import uuid, pymongo, pytest

def test_settings(mongo_db, mongo_client):
    assert mongo_db.items.find_one({"_id": 1}) == {"_id": 1, "name": "lamp"}
    mongo_db.items.insert_one({"_id": uuid.uuid4()})
    assert mongo_client.get_default_database().items.count_documents({}) == 2
    assert mongo_client.server_info()["version"] == "7.0.0"
    with pytest.raises(pymongo.errors.OperationFailure, match="not authorized"):
        mongo_client.shop.items.insert_one({})

@pytest.mark.psdb_seed()
def test_unseeded(mongo_db):
    assert mongo_db.list_collection_names() == []

@pytest.mark.psdb_seed("missing")
def test_missing(mongo_db): pass
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "flags", ["--psdb-deployment=standalone", "-n1", "-n2 --psdb-share --psdb-deployment=cluster"]
)
def test_port_users_options_and_seed(tmp_path, flags, monkeypatch):
    monkeypatch.delenv("PYTEST_XDIST_WORKER", raising=False)  # that of this run
    (port,) = free_ports(1)
    (tmp_path / "conftest.py").write_text(
        "import os, socket\n"
        f"if {flags != '-n1'} or 'PYTEST_XDIST_WORKER' in os.environ:\n"
        f"    socket.create_connection(('127.0.0.1', {port})).close()"
    )
    (tmp_path / "data").mkdir()
    (tmp_path / "data/items.csv").write_text("_id;name\n1;lamp\n")
    settings = (
        f"port={port}",
        "users=app:secret:readWrite,read@shop",
        "client_options=uuidRepresentation=standard\ntz_aware=True",
        "seed=data",
        "mongodb_version=7.0.14",
    )
    output = run(tmp_path, *flags.split(), *(f"-opsdb_{each}" for each in settings), tests=SETTINGS)
    assert "2 passed, 1 error in" in output, output
    assert "missing is not a directory" in output


@pytest.mark.parametrize("second", ['{"_id": oops}', '{"_id": 2', '{"_id": 1}'])
def test_a_bad_seed_file_is_named_with_its_line(tmp_path, standalone, second):
    (tmp_path / "items.json").write_text(f'{{"_id": 1}}\n{second}\n')
    with pytest.raises(SeedError, match=r"items\.json: line 2"):
        seed(standalone.client().seeded, tmp_path)
    standalone.reset()


def test_a_seed_error_explains_the_options_that_it_mentions(tmp_path, standalone):
    (tmp_path / "items.json").write_text('{"a":}')
    with pytest.raises(SeedError, match=r"--legacy.*only psdb import has options"):
        seed(standalone.client().seeded, tmp_path)


TWO_TESTS = "def test_a(mongo_db): pass\ndef test_b(mongo_uri): pass"


@pytest.mark.long
def test_an_unreachable_server_is_tried_once(tmp_path):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        uri = f"mongodb://127.0.0.1:{closed.getsockname()[1]}/?serverSelectionTimeoutMS=50"
        output = run(tmp_path, "--psdb-uri", uri, "--setup-show", tests=TWO_TESTS)
    assert "\n2 errors in" in output
    assert "cannot use the server of --psdb-uri" in output
    assert output.count("SETUP    S _psdb_uri_check") == 1


@pytest.mark.long
@pytest.mark.parametrize(("version", "warns"), [("7.0", True), ("8.3", False)])
def test_a_server_of_another_version_is_reported(tmp_path, standalone, version, warns):
    flags = "--psdb-uri", standalone.uri, "--psdb-mongodb-version", version, "-Werror:psdb_mongodb"
    output = run(tmp_path, *flags, tests=TWO_TESTS)
    assert "2 passed" in output
    assert (f"is {version}, but the server of --psdb-uri is 8.3.0" in output) == warns


def test_a_seeded_collection_can_have_dots(tmp_path, standalone):
    (tmp_path / "fs.files.json").write_text('{"_id": 1}')
    (tmp_path / "fs.chunks.json.gz").write_bytes(gzip.compress(b'{"_id": 1}'))
    (tmp_path / "__init__.py").write_text("# A package\n")
    (tmp_path / "readme.md").write_text("GridFS files")
    seed(database := standalone.client().seeded, tmp_path)
    assert sorted(database.list_collection_names()) == ["fs.chunks", "fs.files"]
    standalone.reset()


@pytest.mark.long
@pytest.mark.parametrize(("setting", "types"), [("false", "datetime None"), ("true", "str str")])
def test_the_types_of_seed_files(tmp_path, setting, types):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/items.csv").write_text("day,n,open\n2024-01-31,NA,1/2/2024\n,1,\n")
    tests = (
        "def test_a(mongo_db):\n"
        "    _, *values = mongo_db.items.find_one().values()\n"
        f"    assert [str(v and type(v).__name__) for v in values] == {[*types.split(), 'str']}"
    )
    flags = "-opsdb_seed=data", f"-opsdb_seed_basic_types={setting}", "--psdb-deployment=standalone"
    assert "1 passed" in run(tmp_path, *flags, tests=tests)


def test_seeds_declare_types_and_exclude_backups(tmp_path, standalone):
    table = "_id,lit.boolean(),zip.String(),avg.weight(kg)\n1,false,501,2\n"
    for name in ("lamps.csv", "lamps.csv~", "#lamps.csv#", "lamps.csv.orig", "lamps.BAK"):
        (tmp_path / name).write_text(table)
    seed(database := standalone.client().seeded, tmp_path)
    assert database.list_collection_names() == ["lamps"]
    expected = {"_id": 1, "lit": False, "zip": "501", "avg": {"weight(kg)": 2}}
    assert list(database.lamps.find()) == [expected]
    standalone.reset()


def test_reset_ends_transactions_locks_and_fail_points():
    with ReplicaSet(1) as server:
        client = server.client()
        client.shop.c.insert_one({})
        session = client.start_session()
        session.start_transaction()
        client.shop.c.insert_one({}, session=session)
        client.admin.command("fsync", lock=True)
        data = {"failCommands": ["dropDatabase"], "errorCode": 8}
        client.admin.command("configureFailPoint", "failCommand", mode="alwaysOn", data=data)
        server.reset()
        assert "shop" not in client.list_database_names()


@pytest.mark.long
def test_the_test_server_has_users():
    program = (
        "import os, pymongo; shop = pymongo.MongoClient(os.environ['MONGODB_URI']).shop; "
        "print(shop.c.count_documents({})); shop.c.insert_one({})"
    )
    done = run_psdb("testserver", "--user", "a:b:read@shop", "--", sys.executable, "-c", program)
    assert done.stdout == "0\n"
    assert "not authorized" in done.stderr


def test_the_notation_of_users():
    assert users.parse("shop/a@b.org:p:/w:read, dbAdmin@x") == {
        "db": "shop",
        "user": "a@b.org",
        "pwd": "p:/w",
        "roles": ["read", {"role": "dbAdmin", "db": "x"}],
    }
    with pytest.raises(ValueError, match="must have the form"):
        users.parse("name:password")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("a:1,b:2", "a:1,b:2/t"),
        ("u:p@a/shop?w=1", "u:p@a/t?w=1&authSource=shop"),
        ("u:p@a", "u:p@a/t?authSource=admin"),
        ("u:p@a/?authsource=x", "u:p@a/t?authsource=x"),
        ("u@a/?authMechanism=MONGODB-X509", "u@a/t?authMechanism=MONGODB-X509"),
    ],
)
def test_another_default_database_keeps_the_login(given, expected):
    assert with_database(f"mongodb://{given}", "t") == f"mongodb://{expected}"


def test_a_blank_cell_of_a_typed_seed_omits_its_field(tmp_path, standalone):
    (tmp_path / "lamps.csv").write_text(
        "_id,lit.boolean(),on.date(),w.int32(),s.string()\n1,,, ,\n"
    )
    seed(database := standalone.client().blanks, tmp_path)
    assert list(database.lamps.find()) == [{"_id": 1, "s": ""}]
    standalone.reset()
