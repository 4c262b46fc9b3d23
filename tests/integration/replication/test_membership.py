"""Membership changes: members are added, removed, and resynchronized after losing their data."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
from pymongo import ReadPreference
from pymongo.errors import OperationFailure

from support.replication_kit import Replicas
from support.waiting import wait_until


def _change(replicas: Replicas, change: Any) -> None:
    admin = replicas.direct(replicas.primary()).admin
    config = admin.command("replSetGetConfig")["config"]
    config["version"] += 1
    change(config)
    admin.command("replSetReconfig", config)


def _votes(replicas: Replicas) -> int:
    status = replicas.direct(replicas.primary()).admin.command("replSetGetStatus")
    return int(status["votingMembersCount"])


def _count(replicas: Replicas, number: int) -> int:
    there = replicas.direct(number).t.get_collection("c", read_preference=ReadPreference.NEAREST)
    return there.count_documents({})


@pytest.mark.long
def test_a_set_grows_loses_a_data_directory_and_shrinks(tmp_path: Path) -> None:
    with Replicas(tmp_path, 3) as replicas:
        replicas.initiate(1)
        client = replicas.direct(0)
        client.t.c.insert_many([{"_id": number} for number in range(200)])
        for number in (1, 2):
            row = {"_id": number, "host": replicas.hosts[number]}
            _change(replicas, lambda config, row=row: config["members"].append(row))
            wait_until(lambda number=number: _votes(replicas) == number + 1)  # type: ignore[misc]
        wait_until(lambda: _count(replicas, 1) == _count(replicas, 2) == 200)

        replicas.members[2].kill()
        shutil.rmtree(replicas.members[2].dbpath)
        client.t.c.insert_one({"_id": 200})
        with pytest.raises(OperationFailure, match="not enough voting nodes responded") as refused:
            _change(replicas, lambda config: config["members"][1].update(votes=0, priority=0))
        assert refused.value.code == 74, "its two voters could not commit it"
        replicas.members[2].start()
        wait_until(lambda: _count(replicas, 2) == 201)
        wait_until(lambda: _votes(replicas) == 3)

        _change(replicas, lambda config: config["members"][2].update(priority=0, hidden=True))
        hosts = replicas.direct(0).admin.command("hello")
        assert hosts["hosts"] == replicas.hosts[:2]
        _change(replicas, lambda config: config["members"].pop())
        wait_until(lambda: _votes(replicas) == 2)
        wait_until(lambda: "isreplicaset" in replicas.direct(2).admin.command("hello"))
        with pytest.raises(OperationFailure) as caught:
            replicas.direct(2).admin.command("replSetGetStatus")
        assert caught.value.code == 93
        assert replicas.direct(0).admin.command("hello")["hosts"] == replicas.hosts[:2]


@pytest.mark.long
def test_invalid_configurations_do_not_initiate_a_set(tmp_path: Path) -> None:
    with Replicas(tmp_path, 2) as replicas:
        admin = replicas.direct(0).admin
        with pytest.raises(OperationFailure) as caught:
            admin.command("replSetGetStatus")
        assert caught.value.code == 94
        config = replicas.configuration()
        arbiter = {**config["members"][1], "arbiterOnly": True, "votes": 0}
        for bad, code in (
            ({**config, "_id": "other"}, 93),
            ({**config, "members": [config["members"][1]]}, 93),
            ({**config, "members": [config["members"][0], arbiter]}, 93),
            ({**config, "members": [*config["members"], {"_id": 2, "host": "127.0.0.1:1"}]}, 74),
        ):
            with pytest.raises(OperationFailure) as caught:
                admin.command("replSetInitiate", bad)
            assert caught.value.code == code, bad
        replicas.initiate()


@pytest.mark.long
def test_a_standalone_becomes_a_set_and_stays_one(tmp_path: Path) -> None:
    replicas = Replicas(tmp_path, 2)
    member = replicas.members[0]
    arguments = member.arguments
    member.arguments = [one for one in arguments if one not in ("--replSet", "rs0")]
    with member:
        client = replicas.direct(0)
        client.t.c.insert_many([{"_id": number} for number in range(50)])
        client.t.c.create_index("x")
        with pytest.raises(OperationFailure) as caught:
            client.admin.command("replSetInitiate")
        assert caught.value.code == 76
    alone, member.arguments = member.arguments, arguments
    with replicas:
        replicas.direct(0).admin.command("replSetInitiate")
        assert replicas.primary() == 0
        reply = replicas.direct(0).admin.command("hello")
        assert reply["hosts"] == [replicas.hosts[0]] == [reply["me"]]
        admin = replicas.direct(0).admin
        config = admin.command("replSetGetConfig")["config"]
        config["members"].append({"_id": 1, "host": replicas.hosts[1], "votes": 0, "priority": 0})
        admin.command("replSetReconfig", {**config, "version": config["version"] + 1})
        there = replicas.direct(1).t.get_collection("c", read_preference=ReadPreference.NEAREST)
        wait_until(lambda: there.count_documents({}) == 50)
        assert list(there.index_information()) == ["_id_", "x_1"]
        status = admin.command("replSetGetStatus")
        assert status["votingMembersCount"] == 1
        config_members = admin.command("replSetGetConfig")["config"]["members"]
        admin.client.local.command("insert", "notes", documents=[{}])
    member.arguments = alone
    with member:
        client = replicas.direct(0)
        assert "setName" not in client.admin.command("hello")
        assert client.t.c.count_documents({}) == 50
        assert "without --replSet" in str(client.admin.command("getLog", "startupWarnings"))
        stored = client.local.system.replset.find_one()
        assert stored["members"] == config_members
        assert client.local.system.replset.find_one({"_id": stored["_id"]}) == stored
        assert client.local.oplog.rs.find_one({"op": "n"})
        with pytest.raises(OperationFailure, match="replSetReconfig"):
            client.local.system.replset.delete_many({})
        assert client.local.notes.count_documents({}) == 1
        client.drop_database("local")
        assert client.local.list_collection_names() == []
        client.t.c.insert_one({"_id": 50})
    member.arguments = arguments
    with member:
        client = replicas.direct(0)
        client.admin.command("replSetInitiate")
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        assert client.t.c.count_documents({}) == 51
