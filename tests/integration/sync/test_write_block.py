"""`psdb sync commit` loses no write at the switch."""

from __future__ import annotations

import pytest
from pymongo import MongoClient

import psdb
from integration.sync.harness import Sync
from psdb.testing import ReplicaSet
from support.errors import code_of


@pytest.mark.long
def test_psdb_without_access_control_blocks_every_user(make_pair):
    pair = make_pair("psdb-psdb")
    pair.source.command("createUser", "boss", pwd="pw", roles=[{"role": "root", "db": "admin"}])
    pair.source.c.insert_one({})
    pair.sync.follow()
    assert "the source rejects writes" in pair.sync.commit()
    login = {"username": "boss", "password": "pw", "authSource": pair.source.name}
    with MongoClient(pair.old.uri, **login) as boss:
        assert code_of(boss[pair.source.name].c.insert_one, {}) == 371


@pytest.mark.long
def test_commit_names_the_users_who_bypass_the_block(make_pair):
    pair = make_pair("mongod-psdb")
    db = pair.source
    bypass = {"resource": {"cluster": True}, "actions": ["bypassWriteBlockingMode"]}
    db.client.admin.command("createRole", "bypass", privileges=[bypass], roles=[])
    db.command("createUser", "loader", pwd="pw", roles=[{"role": "bypass", "db": "admin"}])
    db.command("createUser", "app", pwd="pw", roles=["readWrite"])
    db.c.insert_one({})
    pair.sync.follow()
    code, output = pair.sync.run("commit")
    assert code == 1
    assert f"bypass the write block: loader@{db.name}, root@admin." in output
    output = pair.sync.commit("--allowLateWrites")
    assert "rejects writes" not in output
    db.c.insert_one({})
    for action in ("commit", "verify"):
        code, output = pair.sync.run(action)
        assert code == 1
        assert f"after the commit, which the target does not have: 1 to {db.name}.c" in output


@pytest.mark.long
def test_a_write_during_or_after_the_commit_is_detected(make_pair):
    pair = make_pair("psdb-psdb")
    db, admin = pair.source, pair.source.client.admin
    db.c.insert_one({"_id": 1, "n": 0})
    pair.sync.copy_and_stop()
    # Hold the commit at its last check of the source. Two no-ops mark the start of the switch, and
    # two more its first check.
    hold = {"failCommands": ["appendOplogNote"], "closeConnection": True}
    before = admin.command("configureFailPoint", "failCommand", mode={"skip": 4}, data=hold)[
        "count"
    ]
    pair.sync.start("commit", "--writesStopped")
    admin.command("waitForFailPoint", "failCommand", timesEntered=before + 1, maxTimeMS=60_000)
    db.c.update_one({}, {"$inc": {"n": 1}})
    admin.command("configureFailPoint", "failCommand", mode="off")
    assert pair.sync.process.wait(60) == 1
    assert f"after they were declared stopped (1 to {db.name}.c)" in pair.sync.succeed("status")

    pair.sync.commit("--writesStopped")
    assert pair.target.c.find_one() == {"_id": 1, "n": 1}
    pair.sync.succeed("commit")
    db.c.update_one({}, {"$inc": {"n": 1}})
    code, output = pair.sync.run("commit")
    assert code == 1
    assert "received writes after the commit" in output
    code, output = pair.sync.run("reverse")
    assert code == 1
    assert "--allowLateWrites" in output
    code, output = pair.sync.run("commit", "--blockSource")
    assert code == 1
    assert "did not block the source" in output


@pytest.mark.long
def test_commit_is_refused_while_a_user_can_bypass_the_block(deployments, tmp_path):
    target = deployments("psdb", "target", 1)
    with ReplicaSet(1, users=["boss:p:root"]) as source, MongoClient(source.uri) as root:
        root.admin.command("createUser", "app", pwd="p", roles=["readWriteAnyDatabase"])
        root.bypass.c.insert_one({})
        sync = Sync(tmp_path / "state", source.uri, target.uri)
        try:
            sync.follow()
            code, output = sync.run("commit")
            assert code == 1
            assert "--allowLateWrites" in output
            with MongoClient(source.members[0], username="app", password="p") as app:
                app.bypass.c.insert_one({})
                sync.wait_for(lambda status: status["running"])
                sync.commit("--allowLateWrites")
                assert code_of(app.bypass.c.insert_one, {}) == 371
        finally:
            sync.kill()


@pytest.mark.long
@pytest.mark.parametrize("is_owner", [True, False])
def test_commit_is_refused_for_an_embedded_source(deployments, tmp_path, is_owner):
    target, name = deployments("psdb", "target", 1), f"embedded{is_owner}"
    with psdb.open(tmp_path / "data") as client:
        client[name].c.insert_one({})
        uri = client.psdb_uri
        if not is_owner:
            roles = ["clusterAdmin", "readAnyDatabase", "userAdminAnyDatabase"]
            client.admin.command("createUser", "mover", pwd="p", roles=roles)
            uri = f"mongodb://mover:p@{uri.partition('@')[2]}"
        sync = Sync(tmp_path / "state", uri, target.uri)
        sync.copy_and_stop()
        code, output = sync.run("commit")
        assert code == 1
        assert "every client of psdb.open" in output
        assert "--allowLateWrites" in output
        if is_owner:
            assert "rejects writes" not in sync.commit("--allowLateWrites")
