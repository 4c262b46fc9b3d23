"""A running server keeps its version when the installed package is replaced."""

from __future__ import annotations

import json
import os
import shutil
import signal
import sys

import pytest
from pymongo import MongoClient
from pymongo.errors import ExecutionTimeout, OperationFailure

import psdb
from e2e.cluster.up import Cluster
from psdb_world import installation
from support.forking import run_psdb
from support.server_bugs import LOGS
from support.servers import Server
from support.sources import PACKAGES
from support.waiting import wait_until

PROGRAM = ("-P", "-m", "psdb")
WITHOUT_FORK = (
    "-P",
    "-c",
    "import os, runpy; del os.fork; runpy.run_module('psdb', {}, '__main__')",
)
SPARED = {"shutdown", "logout", "dropConnections", "sleep", "replSetStepDown"}
BROKEN = "raise SystemExit('a module of the new version was run')\n"


def test_the_list_of_packages_is_complete():
    assert sorted(installation.PACKAGES) == sorted(PACKAGES)


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A directory with an installation, from which the test's servers run."""
    directory = tmp_path / "site"
    for name, path in PACKAGES.items():
        shutil.copytree(path, directory / name)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(directory), *sys.path]))
    return directory


def overwrite(site):
    """Change files in place, as an editor does, and remove a package, as an installer may."""
    for path in (*site.glob("psdb*/**/*.py"), *site.glob("psdb*/**/*.js")):
        path.write_text(BROKEN)
    shutil.rmtree(site / "psdb_query")


def use_everything(client):
    db = client.shop
    with db.c.watch() as stream:
        db.c.insert_many({"_id": n, "text": f"Word {n}"} for n in range(5))
        assert stream.next()["documentKey"] == {"_id": 0}
    group = {"$group": {"_id": None, "sum": {"$sum": "$_id"}}}
    assert db.c.aggregate([group]).next()["sum"] == 10
    assert [doc["_id"] for doc in db.c.find({"$where": "this._id > 3"})] == [4]
    assert db.c.count_documents({"text": "word 1"}, collation={"locale": "en", "strength": 1}) == 1
    local = {"$dateFromParts": {"year": 1962, "month": 7, "timezone": "Europe/Oslo"}}
    assert db.c.find_one({}, {"at": local})["at"].hour == 22
    db.c.create_index([("text", "text")])
    assert db.c.count_documents({"$text": {"$search": "words"}}) == 5
    with client.start_session() as session, session.start_transaction():
        db.c.delete_one({"_id": 0}, session=session)
    assert client.admin.command("fsync")["ok"] == 1
    names = client.admin.command("listCommands")["commands"].keys() - SPARED
    assert len(names) > 100
    for name in sorted(names):
        try:
            client.admin.command(name)
        except OperationFailure as error:
            assert error.code != 1, name  # noqa: PT017 -- most commands lack their arguments


def test_the_default_server(site, tmp_path):
    server = Server.up(tmp_path / "data")
    server.program = PROGRAM
    with server, MongoClient(server.uri) as client:
        overwrite(site)
        use_everything(client)
    assert server.stop() == 0


@pytest.mark.long
def test_scripts_run_after_the_temporary_directory_is_emptied(site, tmp_path, monkeypatch):
    (temporary := tmp_path / "temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    server = Server.up(tmp_path / "data")
    server.program = PROGRAM
    with server, MongoClient(server.uri) as client:
        overwrite(site)
        client.shop.c.insert_one({})
        assert client.shop.c.find_one({"$where": "true"})
        with pytest.raises(ExecutionTimeout):  # which ends the worker
            client.shop.c.find_one({"$where": "while (true) {}"}, max_time_ms=200)
        for entry in temporary.iterdir():
            shutil.rmtree(entry)
        assert client.shop.c.find_one({"$where": "true"})


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_answers_of_the_recorded_commands_stay_the_same(site, tmp_path):
    server = Server.up(tmp_path / "data")
    server.program = PROGRAM
    with server, Server.up(tmp_path / "other") as other:
        shutil.rmtree(site)
        scores = [run_psdb("compat", one.uri, "--json", timeout=600) for one in (other, server)]
    expected, actual = (json.loads(score.stdout)["areas"] for score in scores)
    assert actual == expected


@pytest.mark.long
def test_a_crashed_member_of_a_cluster_is_restarted(site, tmp_path):
    cluster = Cluster(tmp_path / "data", "--shards", "2")
    cluster.program = PROGRAM
    with cluster, MongoClient(cluster.uri) as client:
        overwrite(site)
        before = cluster.pids()
        for pid in before.values():
            os.kill(pid, signal.SIGKILL)
        wait_until(lambda: len({*cluster.pids().values()} - {*before.values()}) == len(before))
        wait_until(lambda: client.shop.ready.insert_one({}))
        client.admin.command("shardCollection", "shop.c", key={"_id": "hashed"})
        use_everything(client)


@pytest.mark.long
def test_an_embedded_server(site, tmp_path):
    with psdb.open(tmp_path / "data") as client:
        overwrite(site)
        use_everything(client)


def findings_of(server):
    report = run_psdb("status", f"127.0.0.1:{server.port}")
    return report.stdout + report.stderr


def record_library(site, *packages):
    """Write the metadata of an installed library, and return a function that upgrades it."""
    metadata = site / f"{packages[0]}-1.0.dist-info"
    metadata.mkdir()
    (metadata / "RECORD").write_text("".join(f"{name}/__init__.py,,\n" for name in packages))
    return lambda: metadata.rename(site / f"{packages[0]}-2.0.dist-info")


@pytest.mark.long
def test_members_replicate_and_restart_with_libraries_that_they_had_not_loaded(site, tmp_path):
    upgrades = [record_library(site, name) for name in ("icu", "regex", "snowballstemmer")]
    cluster = Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "2")
    cluster.program = PROGRAM
    search = {"$text": {"$search": "word"}}
    with cluster, MongoClient(cluster.uri) as client:
        for upgrade in upgrades:
            upgrade()
        client.shop.c.create_index([("text", "text")])
        client.shop.c.insert_one({"text": "words"})

        def wait_for_members():
            for member in map(cluster.direct, cluster.addresses("rs0")):
                wait_until(lambda member=member: member.shop.c.find_one(search))

        wait_for_members()
        before = {*cluster.pids().values()}
        for pid in before:
            os.kill(pid, signal.SIGKILL)
        wait_until(lambda: len({*cluster.pids().values()} - before) == len(before))
        wait_for_members()


@pytest.mark.long
def test_a_replaced_library_needs_a_restart(site, tmp_path):
    upgrade = record_library(site, "pymongo", "bson")
    server = Server.up(tmp_path / "data")
    server.program = PROGRAM
    # A server always loads `bson`, and `pymongo` only to normalize a password beyond ASCII.
    create = {"createUser": "ada", "pwd": "Straße", "roles": []}
    with server, MongoClient(server.uri) as client:
        client.shop.c.insert_one({})
        upgrade()
        with pytest.raises(OperationFailure, match=r"needs a restart.*pymongo was replaced"):
            client.admin.command(create)
        assert client.shop.c.count_documents({}) == 1
        assert "Restart the server" in findings_of(server)
    assert LOGS.bugs()
    with server, MongoClient(server.uri) as client:
        client.admin.command(create)
        assert "Restart the server" not in findings_of(server)


test_a_replaced_library_needs_a_restart.kinds = ["needsRestart"]


@pytest.mark.long
def test_without_a_copy_a_changed_module_needs_a_restart(site, tmp_path):
    server = Server.up(tmp_path / "data")
    server.program = WITHOUT_FORK
    with server, MongoClient(server.uri) as client:
        client.shop.c.insert_one({})
        for path in site.glob("psdb_query/windows/*.py"):
            path.write_text(BROKEN)
        with pytest.raises(OperationFailure, match=r"needs a restart.*windows"):
            client.shop.c.aggregate([{"$setWindowFields": {"output": {"n": {"$count": {}}}}}])
        assert client.shop.c.find_one()
    assert LOGS.bugs()
