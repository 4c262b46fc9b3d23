"""Arbiters, delayed members and horizons on real processes. The replies are MongoDB 8.3's."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest
from pymongo import MongoClient
from pymongo.errors import AutoReconnect

from psdb.testing import ReplicaSet, ShardedCluster
from psdb_base.errors import MongoError
from psdb_shardsvr.replication.config import ReplSetConfig
from support.certificates import Authority
from support.errors import code_of
from support.forking import run_psdb
from support.replication_kit import Replicas
from support.servers import Launched
from support.waiting import wait_until

ARBITER = {"arbiterOnly": True}
DELAYED = {"secondaryDelaySecs": 3600, "priority": 0}
ROLE_FIELDS = ("hosts", "passives", "arbiters", "isWritablePrimary", "secondary", "primary", "me")
ROLE_FIELDS += ("arbiterOnly", "passive", "secondaryDelaySecs")


def direct(address, **options):
    return MongoClient(address, directConnection=True, **options)


def role(client):
    return {name: v for name, v in client.admin.command("hello").items() if name in ROLE_FIELDS}


def reconfigure(client, edit):
    config = client.admin.command("replSetGetConfig")["config"]
    edit(config["members"])
    client.admin.command("replSetReconfig", config | {"version": config["version"] + 1})


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({**ARBITER, "votes": 0}, "Arbiter must vote (cannot have 0 votes)"),
        ({**ARBITER, "tags": {"a": "b"}}, "Cannot set tags on arbiters."),
        ({**ARBITER, "priority": 0.5}, "Member b:1 is an arbiter but has priority 0.5."),
        ({"secondaryDelaySecs": 5}, "priority must be 0 when secondaryDelaySecs is used"),
        ({**DELAYED, "secondaryDelaySecs": -5}, "value must be >= 0, actual value '-5'"),
        ({**DELAYED, "secondaryDelaySecs": 31622401}, "value must be <= 31622400"),
        ({"slaveDelay": 5, "priority": 0}, "'MemberConfig.slaveDelay' is an unknown field"),
        ({"horizons": {"x": "c:1"}}, "horizons were not universally present: x"),
        ({"horizons": {}}, "The horizons field cannot be empty"),
        ({"horizons": {"x": 1}}, "horizons.x field has non-string value of type int"),
        ({"horizons": {"": "c:1"}}, "Horizons cannot have empty names"),
        ({"horizons": {"__default": "c:1"}}, '"__default" is reserved'),
        ({"horizons": {"x": "b:2"}}, 'Duplicate horizon member found "b".'),
    ],
)
def test_invalid_members(fields, message):
    rows = [{"_id": 0, "host": "a:1"}, {"_id": 1, "host": "b:1", **fields}]
    with pytest.raises(MongoError) as caught:
        ReplSetConfig.parse({"_id": "rs", "members": rows})
    assert (caught.value.code, message in caught.value.message) == (93, True)


@pytest.mark.parametrize("fields", [ARBITER, DELAYED])
def test_config_servers_have_neither_kind(fields):
    rows = [{"_id": 0, "host": "a:1"}, {"_id": 1, "host": "b:1", **fields}]
    with pytest.raises(MongoError, match="being used for config servers"):
        ReplSetConfig.parse({"_id": "rs", "configsvr": True, "members": rows})


@pytest.mark.long
def test_the_replies_describe_each_kind():
    with ReplicaSet(4, member_config=[{}, {}, ARBITER, {**DELAYED, "votes": 0}]) as servers:
        one, two, arbiter, delayed = servers.members
        client = servers.client()
        assert (servers.primary, servers.secondaries) == (one, [two, delayed])
        known = {"hosts": [one, two], "arbiters": [arbiter], "primary": one}
        known |= {"isWritablePrimary": False}
        with direct(arbiter) as witness, direct(delayed) as late:
            wanted = known | {"secondary": False, "arbiterOnly": True, "me": arbiter}
            wait_until(lambda: role(witness) == wanted)
            more = {"secondary": True, "passive": True, "secondaryDelaySecs": 3600, "me": delayed}
            wait_until(lambda: role(late) == known | more)
            assert code_of(witness.db.c.find_one) == 13436
            assert code_of(witness.db.c.insert_one, {}) == 10107
            assert list(witness.local["oplog.rs"].find()) == []
            own = witness.admin.command("replSetGetStatus")["members"][2]
            assert " ".join(own) == (
                "_id name health state stateStr uptime syncSourceHost syncSourceId infoMessage "
                "configVersion configTerm self lastHeartbeatMessage"
            )
        wait_until(lambda: client.admin.command("replSetGetStatus")["members"][2]["state"] == 7)
        status = client.admin.command("replSetGetStatus")
        counts = ("majorityVote", "writeMajority", "votingMembers", "writableVotingMembers")
        assert [status[f"{name}Count"] for name in counts] == [2, 2, 3, 2]
        assert "optime" not in status["members"][2]
        stored = client.admin.command("replSetGetConfig")["config"]["members"]
        assert (stored[2]["arbiterOnly"], stored[2]["priority"]) == (True, 0)
        index = {"createIndexes": "c", "indexes": [{"key": {"k": 1}, "name": "k"}]}
        assert code_of(client.db.command, index, commitQuorum=3) == 278
        for edit in (
            lambda rows: rows.pop(2),
            lambda rows: rows[2].update(arbiterOnly=False),
            lambda rows: rows.append({"_id": 4, "host": "127.0.0.1:1", **ARBITER}),
            lambda rows: [row.update(horizons={"x": f"10.0.0.{row['_id']}"}) for row in rows],
        ):
            assert code_of(reconfigure, client, edit) == 103
        shown = run_psdb("status", one)
        assert (shown.returncode, "ARBITER" in shown.stdout) == (0, True)
        assert run_psdb("ping", "--ready", arbiter).returncode == 0


@pytest.mark.long
def test_majority_writes_survive_the_loss_of_each_data_member_in_turn():
    with ReplicaSet(member_config=[{}, {}, ARBITER]) as servers:
        (secondary,) = servers.secondaries
        items = servers.client(w="majority").db.items
        stopped = servers.kill(secondary)
        for number in range(200):
            items.insert_one({"_id": number})
        servers.restart(servers.members[2])
        servers.kill_primary()
        stopped.end()
        assert servers.primary == secondary
        assert [row["_id"] for row in items.find()] == list(range(200))
        items.insert_one({"_id": 200})


@pytest.mark.long
def test_shards_with_both_kinds_migrate_a_chunk_while_a_member_is_down():
    kinds = [{}, {}, ARBITER, {**DELAYED, "votes": 0}]
    with ShardedCluster(2, 4, member_config=kinds) as servers:
        client = servers.client()
        client.admin.command("enableSharding", "db", primaryShard="shard0")
        client.admin.command("shardCollection", "db.c", key={"_id": 1})
        client.db.c.insert_many({"_id": number} for number in range(50))
        with servers.kill(servers.shards["shard1"][1]):
            client.admin.command("moveChunk", "db.c", find={"_id": 0}, to="shard1")
            client.db.c.insert_one({"_id": 50})
            servers.kill_primary("shard1")
        assert client.db.c.count_documents({}) == 51
        assert servers.client(readPreference="nearest").db.c.count_documents({}) == 51


def test_the_fixtures_refuse_an_invalid_member_at_once():
    with pytest.raises(Exception, match="priority must be 0 when secondaryDelaySecs"):
        ReplicaSet(member_config=[{}, {"secondaryDelaySecs": 5}]).start()


def start_members(stack, tmp_path, count, *flags):
    paths = [tmp_path / f"member{number}" for number in range(count)]
    return [
        stack.enter_context(
            Launched(["mongod", "--replSet", "rs", "--dbpath", str(path), *flags], path)
        )
        for path in paths
    ]


@pytest.mark.long
def test_with_authentication_only_the_localhost_exception_reaches_an_arbiter(tmp_path):
    (key := tmp_path / "key").write_text("asharedsecret")
    key.chmod(0o600)
    with ExitStack() as stack:
        servers = start_members(stack, tmp_path, 3, "--keyFile", str(key))
        hosts = [f"127.0.0.1:{server.port}" for server in servers]
        first, late, witness = (stack.enter_context(direct(host)) for host in hosts)
        first.admin.command(
            "replSetInitiate", {"_id": "rs", "members": [{"_id": 0, "host": hosts[0]}]}
        )
        wait_until(lambda: role(first)["isWritablePrimary"])
        first.admin.command("createUser", "root", pwd="secret", roles=["root"])
        login = {"username": "root", "password": "secret"}
        root = stack.enter_context(direct(hosts[0], **login))
        root.admin.command("setDefaultRWConcern", defaultWriteConcern={"w": "majority"})
        root.db.c.insert_one({"_id": "before"})
        reconfigure(root, lambda rows: rows.append({"_id": 1, "host": hosts[1], **DELAYED}))
        wait_until(lambda: root.admin.command("replSetGetStatus")["votingMembersCount"] == 2)
        reconfigure(root, lambda rows: rows.append({"_id": 2, "host": hosts[2], **ARBITER}))
        wait_until(lambda: role(witness).get("arbiterOnly") and role(late)["secondary"])
        root.db.c.insert_one({"_id": "after"})
        assert list(stack.enter_context(direct(hosts[1], **login)).db.c.find()) == [
            {"_id": "before"}
        ]
        assert code_of(stack.enter_context(direct(hosts[2], **login)).admin.command, "ping") == 18
        assert witness.admin.command("serverStatus")["repl"]["arbiterOnly"]
        assert code_of(witness.admin.command, "replSetGetConfig") == 13
        assert code_of(witness.admin.command, "createUser", "x", pwd="y", roles=[]) == 10107
        with pytest.raises(AutoReconnect):
            witness.admin.command("shutdown")
        assert servers[2].process.wait(30) == 0
        refused = run_psdb("backup", str(tmp_path / "copy"), "--dbpath", str(servers[2].dbpath))
        assert (refused.returncode, "belongs to an arbiter" in refused.stderr) == (1, True)


@pytest.mark.long
def test_the_name_in_the_tls_handshake_selects_the_horizon(tmp_path):
    authority = Authority.new(tmp_path)
    flags = ["--tlsMode", "requireTLS", "--tlsCAFile", authority.file]
    flags += ["--tlsCertificateKeyFile", certificate := authority.issue("server", unit="servers")]
    tls = {"tls": True, "tlsCAFile": authority.file, "tlsCertificateKeyFile": certificate}
    with ExitStack() as stack:
        (server,) = start_members(stack, tmp_path, 1, *flags)
        inner, outer = f"127.0.0.1:{server.port}", f"localhost:{server.port}"
        inside = stack.enter_context(direct(inner, **tls))
        rows = [{"_id": 0, "host": inner, "horizons": {"outside": outer}}]
        inside.admin.command("replSetInitiate", {"_id": "rs", "members": rows})
        outside = stack.enter_context(MongoClient(outer, replicaSet="rs", **tls))
        outside.db.c.insert_one({})
        for client, host in ((inside, inner), (outside, outer)):
            assert [role(client)[name] for name in ("hosts", "primary", "me")] == [
                [host],
                host,
                host,
            ]


@pytest.mark.long
def test_a_resized_oplog_is_reported_and_keeps_its_size(tmp_path):
    with ExitStack() as stack:
        (server,) = start_members(stack, tmp_path, 1)
        client = stack.enter_context(direct(f"127.0.0.1:{server.port}"))
        client.admin.command("replSetInitiate")
        for wrong in ({"size": 5}, {"minRetentionHours": -1}):
            assert code_of(client.admin.command, "replSetResizeOplog", **wrong) == 2
        client.admin.command("replSetResizeOplog", size=1500.5)
        assert client.local.command("collStats", "oplog.rs")["maxSize"] == 1573388288
        server.stop()
        server.start()
        client = stack.enter_context(direct(f"127.0.0.1:{server.port}"))
        assert client.local.command("collStats", "oplog.rs")["maxSize"] == 1573388288


def test_config_servers_behave_as_ordinary_members(tmp_path: Path) -> None:
    with Replicas(tmp_path, 1, role="configsvr") as replicas:
        replicas.initiate()
        version = replicas.client().config.version.find_one()
        assert version is not None
        assert "clusterId" in version
