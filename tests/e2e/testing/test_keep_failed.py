"""`--psdb-keep-failed`, tested in separate pytest runs."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from psdb.testing import Standalone
from support.plugin_kit import run

pytestmark = pytest.mark.long

TESTS = """
import pytest

@pytest.fixture
def orders(mongo_db):
    yield mongo_db.orders
    mongo_db.orders.drop()

def test_passes(orders):
    orders.insert_one({"_id": "passed"})

def test_fails(orders):
    orders.insert_one({"_id": "lamp"})
    assert False

def test_without_servers():
    assert False
"""
LAMP = '{"_id": "lamp"}'
WITH_FAULTS = """
def test_fails(psdb_faults):
    psdb_faults.client().test.orders.insert_one({"_id": "lamp"})
    for member in psdb_faults.members:
        psdb_faults.kill(member)
    assert False
"""
STOPS = """
def test_stops(psdb_standalone):
    psdb_standalone.stop()
    assert False

def test_restarts(psdb_standalone):
    psdb_standalone.start()
    assert False
"""
WITH_SUBTEST = """
def test_goes_on(mongo_db, subtests):
    with mongo_db.client.start_session() as session, session.start_transaction():
        mongo_db.orders.insert_one({}, session=session)
        with subtests.test():
            assert False
    print("committed", mongo_db.orders.count_documents({}))
"""


@pytest.fixture(autouse=True)
def kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (directory := tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    return directory


def orders_shown_by(output: str) -> str:
    """Run the one command that pytest has printed."""
    (command,) = re.findall(r"^test_it.py::test_fails\n  (psdb shell .*)", output, re.MULTILINE)
    assert output.count("psdb shell") == 1
    return subprocess.run(
        [sys.executable, "-m", *shlex.split(command)],
        input="db.orders.find()\n",
        capture_output=True,
        text=True,
        check=True,
    ).stdout


@pytest.mark.parametrize(
    "flags",
    [
        ["--psdb-deployment", "standalone", "-o", "psdb_users=ada:secret:readWrite"],
        ["--psdb-deployment", "cluster"],
        ["-o", "psdb_members=1", "-n", "2", "--psdb-share"],
    ],
    ids=["secured", "cluster", "xdist"],
)
def test_the_printed_command_shows_the_data(tmp_path: Path, kept: Path, flags: list[str]) -> None:
    output = run(tmp_path, "--psdb-keep-failed", *flags, tests=TESTS)
    assert "2 failed, 1 passed" in output
    assert len(list(kept.glob("psdb-*"))) == 1
    assert LAMP in orders_shown_by(output)


def test_the_data_of_killed_servers_is_kept(tmp_path: Path) -> None:
    output = run(tmp_path, "--psdb-keep-failed", "-o", "psdb_members=1", tests=WITH_FAULTS)
    assert LAMP in orders_shown_by(output)


def test_a_stopped_deployment_does_not_end_the_run(tmp_path: Path) -> None:
    output = run(tmp_path, "--psdb-keep-failed", tests=STOPS)
    assert "2 failed in" in output
    assert "test_it.py::test_restarts\n  psdb shell" in output


@pytest.mark.skipif(not hasattr(pytest, "Subtests"), reason="needs pytest 9")
def test_a_failed_subtest_leaves_the_test_undisturbed(tmp_path: Path) -> None:
    output = run(tmp_path, "--psdb-keep-failed", "-s", "-o", "psdb_members=1", tests=WITH_SUBTEST)
    assert "committed 1" in output


def test_another_server_keeps_the_database(tmp_path: Path) -> None:
    tests = TESTS.replace("mongo_db.orders.drop()", "")
    with Standalone() as server:
        output = run(tmp_path, "--psdb-keep-failed", "--psdb-uri", server.uri, tests=tests)
        names = server.client().list_database_names()
        assert [name[:10] for name in names] == ["admin", "test_fails"]
        assert LAMP in orders_shown_by(output)


def test_nothing_is_kept_by_default(tmp_path: Path, kept: Path) -> None:
    assert "psdb shell" not in run(tmp_path, "--psdb-deployment", "standalone", tests=TESTS)
    assert not list(kept.glob("psdb-*"))
