"""MongoDB's operating procedures, step by step, while an application writes.

The servers are PSDB's launchers, or the `mongod` and `mongos` in the directory `PSDB_BINARIES`.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.runbooks.fleet import USER, Fleet, Process, ReplicaSet, eventually
from psdb.client.target import Target
from psdb.mongod.link import write_launchers
from psdb.status.report import collect
from support.errors import code_of
from support.replication_kit import free_ports

pytestmark = pytest.mark.timeout(400)
BINARIES = os.environ.get("PSDB_BINARIES")


@pytest.fixture
def fleet(tmp_path):
    binaries = Path(BINARIES) if BINARIES else write_launchers(tmp_path / "bin")[0].parent
    with Fleet(binaries, tmp_path) as started:
        yield started


def expect_equal_members(replica_set):
    def hashes():
        return {
            str(one.client.shop.command("dbHash")["collections"]) for one in replica_set.members
        }

    eventually(lambda: len(hashes()) == 1, "the members have the same documents")


def expect_findings(fleet, *causes):
    """Wait until `psdb status` reports exactly the findings whose causes end like this."""

    def match():
        found = collect(Target.parse(fleet.routers[0].host))["findings"]
        found = [row["cause"] for row in found if row["kind"] != "fillingDisk"]
        return len(found) == len(causes) and all(map(str.endswith, found, causes))

    if not BINARIES:
        eventually(match, f"the status reports {causes}")


def restart_all(fleet, writer):
    for router in fleet.routers:
        router.stop()
        router.start()
        writer.advance()
    for replica_set in fleet.config, fleet.shard:
        for member in (
            replica_set.rolling() if len(replica_set.members) > 1 else replica_set.members
        ):
            member.stop()
            member.start()
            writer.advance()


def use_keys(fleet, *keys, flags=()):
    path = fleet.directory / f"{'-'.join(keys)}.key"
    path.write_text("".join(f"- {key}\n" for key in keys))
    path.chmod(0o600)
    fleet.security = ["--keyFile", str(path), *flags]


def create_user(server):
    server.admin("createUser", USER["username"], pwd=USER["password"], roles=["root"])


@pytest.mark.long
def test_a_rolling_index_build(fleet):
    fleet.start_cluster()
    with fleet.writing(fleet.routers) as writer:
        fleet.routers[0].admin("balancerStop")
        for number, member in enumerate(fleet.shard.rolling()):
            member.stop()
            with member.standalone() as client:
                assert client.shop.orders.create_index("v") == "v_1"
            member.start()
            writer.advance()
            if not number:
                expect_findings(fleet, "it also has v_1 on shop.orders")
        fleet.routers[0].admin("balancerStart")
    assert not writer.errors
    expect_equal_members(fleet.shard)
    expect_findings(fleet)
    for member in fleet.shard.members:
        assert member.client.shop.orders.count_documents({}, hint="v_1") == len(writer.acknowledged)


@pytest.mark.long
def test_rolling_compaction(fleet):
    fleet.start_cluster()
    logs = fleet.routers[0].client.shop.logs
    logs.insert_many({"_id": n, "text": os.urandom(300).hex()} for n in range(1000))
    with fleet.writing(fleet.routers) as writer:
        for member in fleet.shard.members:
            member.admin("fsync")
        logs.delete_many({"_id": {"$gte": 100}})
        for number, member in enumerate(fleet.shard.rolling()):
            eventually(
                lambda one=member: one.client.shop.logs.count_documents({}) == 100, "deletes"
            )
            if number:
                reply = member.client.shop.command("compact", "logs")
            else:  # as older runbooks do
                member.stop()
                with member.standalone() as client:
                    reply = client.shop.command("compact", "logs")
                member.start()
            assert reply["bytesFreed"] >= (0 if BINARIES else 500_000)
            writer.advance()
    assert not writer.errors
    expect_equal_members(fleet.shard)


@pytest.mark.long
def test_a_resync_of_a_member(fleet):
    fleet.start_cluster()
    fleet.routers[0].client.shop.orders.create_index("v")
    with fleet.writing(fleet.routers) as writer:
        member = next(fleet.shard.rolling())
        member.stop()
        shutil.rmtree(member.directory)
        member.directory.mkdir()
        writer.advance()
        member.start()
    assert not writer.errors
    expect_equal_members(fleet.shard)
    expect_findings(fleet)
    assert "v_1" in member.client.shop.orders.index_information()


@pytest.mark.long
def test_replacing_a_config_server(fleet):
    fleet.start_cluster(config_members=3, shard_members=1)
    config = fleet.config
    with fleet.writing(fleet.routers) as writer:
        old, new = config.primary(), Process(fleet, "mongod", *config.flags).launch()
        new.wait()
        row = {"_id": 3, "host": new.host, "priority": 0, "votes": 0}
        config.reconfigure(lambda rows: rows.append(row))
        eventually(new.is_serving, "the new config server has copied the data")
        config.reconfigure(lambda rows: rows[-1].update(priority=1, votes=1))
        config.members.append(new)
        config.step_down(old)
        old.stop()
        config.members.remove(old)
        config.reconfigure(lambda rows: rows.remove(next(r for r in rows if r["host"] == old.host)))
        writer.advance()
        fleet.routers[0].admin("shardCollection", "shop.later", key={"k": 1})
    assert not writer.errors
    expect_findings(fleet)
    eventually(lambda: new.client.config.collections.find_one("shop.later"), "it replicates")


@pytest.mark.long
def test_rotating_the_key_file(fleet):
    use_keys(fleet, "oldKeyOfTheCluster")
    replica_set = ReplicaSet(fleet, "rs0", 3).initiate()
    create_user(replica_set.primary())
    fleet.log_in()
    with fleet.writing(replica_set.members, replicaSet="rs0") as writer:
        for keys in ("oldKeyOfTheCluster", "newKeyOfTheCluster"), ("newKeyOfTheCluster",):
            use_keys(fleet, *keys)
            for member in replica_set.rolling():
                member.stop()
                member.start()
                writer.advance()
    assert not writer.errors
    expect_equal_members(replica_set)


@pytest.mark.long
def test_enabling_authentication_without_downtime(fleet):
    fleet.start_cluster(routers=2)
    with fleet.writing(fleet.routers) as writer:
        create_user(fleet.routers[0])
        create_user(fleet.shard.primary())
        use_keys(fleet, "keyOfTheCluster", flags=["--transitionToAuth"])
        restart_all(fleet, writer)
    fleet.log_in()
    with fleet.writing(fleet.routers) as writer:
        use_keys(fleet, "keyOfTheCluster")
        restart_all(fleet, writer)
    for server in fleet.processes:
        with MongoClient(server.host, directConnection=True) as anonymous:
            assert code_of(anonymous.shop.orders.find_one) == 13


@pytest.mark.long
def test_changing_host_names_one_at_a_time(fleet):
    fleet.start_cluster()
    with fleet.writing(fleet.routers) as writer:
        for member in fleet.shard.rolling():
            number = fleet.shard.members.index(member)
            member.stop()
            (member.port,) = free_ports(1)
            member.launch().wait()
            fleet.shard.reconfigure(lambda rows, n=number, m=member: rows[n].update(host=m.host))
            eventually(member.is_serving, "the member serves at its new address")
            writer.advance()

            def is_registered(host=member.host):
                return host in fleet.routers[0].admin("listShards")["shards"][0]["host"]

            eventually(is_registered, "the cluster knows the new address")
    assert not writer.errors
    expect_equal_members(fleet.shard)
    expect_findings(fleet)


@pytest.mark.long
def test_changing_all_host_names_at_once(fleet):
    replica_set = ReplicaSet(fleet, "rs0", 3).initiate()
    with fleet.writing(replica_set.members, replicaSet="rs0") as writer:
        pass
    for member in replica_set.members:
        member.stop()
    for member, port in zip(replica_set.members, free_ports(3), strict=True):
        member.port = port
    hosts, refusals = [member.host for member in replica_set.members], []
    for member in replica_set.members:
        with member.standalone() as client:
            config = client.local.system.replset.find_one({"_id": "rs0"})
            for row, host in zip(config["members"], hosts, strict=True):
                row["host"] = host
            try:
                client.local.system.replset.replace_one({"_id": "rs0"}, config)
            except OperationFailure as error:
                refusals.append(str(error))
        member.launch()
    assert len(refusals) == (0 if BINARIES else 3)
    if refusals:
        assert "use replSetReconfig, with force" in refusals[0]
        for member in replica_set.members:
            member.wait()
        replica_set.members[0].admin("replSetReconfig", config, force=True)
    with fleet.writing(replica_set.members, replicaSet="rs0") as later:
        assert set(writer.acknowledged) <= set(later.collection.distinct("_id"))
    expect_equal_members(replica_set)


@pytest.mark.long
def test_restoring_a_cluster_from_copies_of_its_directories(fleet):
    fleet.start_cluster()
    config = ReplicaSet(fleet, "config", 1, "--configsvr")
    shard = ReplicaSet(fleet, "rs0", 2, "--shardsvr")
    with fleet.writing(fleet.routers) as writer:
        saved, (router,) = set(writer.acknowledged), fleet.routers
        router.admin("balancerStop")
        sources = fleet.config.primary(), fleet.shard.primary()
        router.admin("fsync", lock=True)
        for source, copy in zip(sources, (config, shard), strict=True):
            shutil.copytree(source.directory, copy.members[0].directory, dirs_exist_ok=True)
        router.admin("fsyncUnlock")
        writer.advance()

        with config.members[0].standalone() as client:
            client.drop_database("local")
            client.config.shards.update_one({"_id": "rs0"}, {"$set": {"host": shard.seeds}})
        config.initiate()
        with shard.members[0].standalone() as client:
            client.drop_database("local")
            version = client.admin.system.version
            version.delete_one({"_id": "minOpTimeRecovery"})
            change = {"$set": {"configsvrConnectionString": config.seeds}}
            assert version.update_one({"_id": "shardIdentity"}, change).modified_count == 1
        shard.initiate()
        restored = Process(fleet, "mongos", "--configdb", config.seeds).launch().wait()
        with fleet.writing([restored]) as copy_writer:
            assert saved <= set(copy_writer.collection.distinct("_id"))
            restored.admin("shardCollection", "shop.later", key={"k": 1})
    assert not writer.errors
    assert not set(copy_writer.acknowledged) & set(router.client.shop.orders.distinct("_id"))
    assert router.client.config.collections.find_one("shop.later") is None
    expect_equal_members(shard)
