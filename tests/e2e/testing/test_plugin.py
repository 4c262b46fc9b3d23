"""The pytest plugin, tested in separate pytest runs."""

from __future__ import annotations

from pathlib import Path

import pytest

from psdb.testing import Standalone
from support.downloads import python_packages
from support.plugin_kit import run
from support.slices import long

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("psdb_deployment=x", "psdb_deployment must be one of standalone, replica_set, cluster"),
        ("psdb_durability=x", "psdb_durability must be disk or none"),
        ("psdb_members=many", "psdb_members must be a number, not 'many'"),
    ],
)
def test_invalid_settings_end_the_run(tmp_path: Path, setting: str, message: str) -> None:
    assert f"ERROR: {message}" in run(tmp_path, "-o", setting)


def test_the_same_tests_run_against_another_server(tmp_path: Path, standalone: Standalone) -> None:
    assert "3 passed, 1 skipped" in run(tmp_path, "--psdb-uri", standalone.uri)
    with standalone.client() as client:
        assert client.list_database_names() == ["admin"]  # each database was dropped after its test


SCANS = """
import contextlib, pytest
from psdb.testing import Standalone

@pytest.fixture
def items(mongo_db):
    mongo_db.items.insert_many({"_id": n, "indexed": n, "plain": n} for n in range(5))
    mongo_db.items.create_index("indexed")
    mongo_db.items.find_one({"in a fixture": 1})
    return mongo_db.items

def join(field):
    return [{"$lookup": {"from": "items", "localField": "_id", "foreignField": field, "as": "x"}}]

def test_without_scans(items):
    assert len(list(items.find())) == items.count_documents({}) == 5
    items.update_many({"indexed": {"$gt": 1}, "plain": 2}, {"$set": {"x": 1}})
    list(items.aggregate([{"$match": {"_id": 1}}, *join("indexed")]))
    items.database.missing.find_one({"plain": 1})

@pytest.mark.psdb_allow_scans
def test_marked(items):
    for _ in range(20):  # later tests repeat this query after it has been cached
        items.find_one({"plain": 0})

@pytest.mark.parametrize("query", [
    lambda items: items.find_one({"plain": 1}),
    lambda items: items.count_documents({"plain": 2}),
    lambda items: items.distinct("x", {"plain": 3}),
    lambda items: items.update_one({"plain": 4}, {"$set": {"x": 1}}),
    lambda items: items.delete_many({"plain": 5}),
    lambda items: items.find_one_and_delete({"plain": 6}),
    lambda items: list(items.aggregate([{"$match": {"plain": 7}}, {"$group": {"_id": "$x"}}])),
    lambda items: list(items.find().sort("plain")),
    lambda items: list(items.aggregate([{"$match": {"_id": 1}}, *join("plain")])),
])
def test_scan(items, query):
    query(items)

def test_own_deployment():
    with Standalone() as server:
        server.client().own.items.insert_one({})
        server.client().own.items.find_one({"price": float("inf")})
"""


@pytest.mark.parametrize("kind", [long("standalone"), long("cluster")])
def test_scans_fail_the_test_and_are_shown(tmp_path: Path, kind: str) -> None:
    output = run(tmp_path, "--psdb-forbid-scans", f"--psdb-deployment={kind}", tests=SCANS)
    assert "10 failed, 2 passed" in output
    for number in range(1, 8):
        assert f'.items: filter {{"plain": {number}}}\n' in output
    assert '.items: filter {}, sort {"plain": 1}\n' in output
    assert '.items: join on "plain"\n' in output
    assert 'own.items: filter {"price": {"$numberDouble": "Infinity"}}\n' in output


CLOCKS = """
import os, pytest
from datetime import datetime

def now(db):
    return next(db.aggregate([{"$documents": [{}]}, {"$set": {"now": "$$NOW"}}]))["now"]

@pytest.mark.parametrize("year", range(2100, 2106))
def test_fixture(mongo_db, psdb_clock, year):
    assert now(mongo_db).year < 2100
    psdb_clock.set(datetime(year, 1, 1))
    assert [now(mongo_db) for _ in range(10)] == [datetime(year, 1, 1)] * 10

@pytest.mark.parametrize("attempt", range(2))
def test_command(mongo_db, attempt):
    assert now(mongo_db).year < 2100
    if "PYTEST_XDIST_WORKER" not in os.environ:
        mongo_db.client.admin.command("_psdbClock", set=datetime(2100, 1, 1))
"""


@pytest.mark.parametrize("flags", [long(()), long(("-n2", "--psdb-share"))])
def test_each_test_begins_with_its_own_real_clock(tmp_path: Path, flags: tuple[str, ...]) -> None:
    assert "8 passed" in run(tmp_path, "--psdb-deployment=standalone", *flags, tests=CLOCKS)


LEFT_OPEN = """
import atexit, pytest, pymongo

clients = []
atexit.register(lambda: [print("closed:", part.close()) for part in clients])

@pytest.fixture(scope="session", autouse=True)
def torn_down_last():
    yield
    clients[-1].shop.items.drop()

def test_it(psdb_replica_set):
    # Longer than the time limit of the run.
    client = pymongo.MongoClient(psdb_replica_set.uri, serverSelectionTimeoutMS=600_000)
    client.shop.items.insert_many([{}, {}, {}])
    cursor = client.shop.items.find(batch_size=2)
    next(cursor)
    clients.extend([cursor, client])
"""


@pytest.mark.long
def test_a_client_that_is_left_open_does_not_delay_the_exit(tmp_path: Path) -> None:
    output = run(tmp_path, "-o", "psdb_members=1", tests=LEFT_OPEN)
    assert "1 passed in" in output
    assert output.count("closed: None") == 2


FORKED_WORKER = """
from multiprocessing import get_context
pools = []

def test_it(mongo_db):
    pools.append(get_context("fork").Pool(1))
"""
OWN_FIXTURE = """
import sys
import pytest

@pytest.fixture
def mongo_db():
    return "the project's own"

def test_it(mongo_db):
    assert "psdb.testing" not in sys.modules
"""


@pytest.mark.parametrize("tests", [FORKED_WORKER, OWN_FIXTURE], ids=["worker", "own fixture"])
def test_pytest_exits_and_other_projects_are_unaffected(tmp_path: Path, tests: str) -> None:
    assert "1 passed" in run(tmp_path, "--psdb-deployment=standalone", tests=tests)


def test_a_long_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = tmp_path / ("x" * 120)
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    tests = "def test_it(mongo_db): mongo_db.c.insert_one({})"
    assert "1 passed" in run(tmp_path, "--psdb-deployment=standalone", tests=tests)
    assert not list(directory.glob("psdb-*"))


@pytest.mark.external
def test_pytest_7(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(python_packages("pytest==7.4.4")), prepend=":")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # the other plugins need pytest 8
    tests = (
        "import pytest\n"
        "def test_other(): assert pytest.__version__ == '7.4.4'\n"
        "def test_it(mongo_db): mongo_db.c.insert_one({})"
    )
    flags = ("-p", "psdb.pytest_plugin", "--psdb-deployment=standalone")
    check_overriding(tmp_path, *flags)
    assert "2 passed" in run(tmp_path, *flags, tests=tests)
    tests += "; mongo_db.c.find_one({'a': 1})"
    output = run(tmp_path, *flags, "--psdb-forbid-scans", tests=tests)
    assert "Queries scanned a whole collection" in output
    assert "1 failed, 1 passed" in output


MOCKING = """
from unittest import mock
import psdb, pytest

@pytest.fixture
def mocked():
    with mock.patch("pymongo.MongoClient"), mock.patch("pymongo.mongo_client.MongoClient"):
        yield

def test_during(mocked, mongo_db, psdb_standalone, tmp_path):
    assert mongo_db.a.find_one() is None
    assert psdb_standalone.client().x.a.find_one() is None
    with psdb.open(tmp_path) as client:
        assert client.x.a.find_one() is None

def test_afterward(mongo_client, mongo_db):
    assert mongo_client.x.a.find_one() is None
    assert mongo_db.a.find_one() is None
"""


def test_clients_are_real_although_a_test_mocks_the_driver(tmp_path: Path) -> None:
    assert "2 passed" in run(tmp_path, "--psdb-deployment=standalone", tests=MOCKING)


OWN_FIXTURES = """
import pytest

@pytest.fixture(name="mongo_client")
def client():
    return "own"

@pytest.fixture
def mongo_uri(mongo_uri):
    return mongo_uri.partition(":")[0]
"""


def check_overriding(directory: Path, *flags: str) -> None:
    (directory / "own.py").write_text(OWN_FIXTURES)
    tests = "def test_it(mongo_client, mongo_uri): assert mongo_client + mongo_uri == 'ownmongodb'"
    assert "1 passed" in run(directory, "-p", "own", *flags, tests=tests)


def test_an_earlier_plugin_overrides_the_fixtures(tmp_path: Path) -> None:
    check_overriding(tmp_path, "--psdb-deployment=standalone")
