"""Restores that are started with the commands that they print, beside their originals."""

import re
import shlex
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil
import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from support.backup_kit import good
from support.manual_cluster import ByHand, fill, good_documents, rows_of
from support.replication_kit import consecutive_ports, free_ports
from support.servers import Server
from support.waiting import wait_until

pytestmark = pytest.mark.long


def restore(tmp_path, *flags):
    return good("restore", str(tmp_path / "backup"), "--dbpath", str(tmp_path / "new"), *flags)


@contextmanager
def started(tmp_path, output):
    """Run the commands in the output of a restore, and yield their servers."""
    with ExitStack() as stack:
        servers = []
        for number, command in enumerate(re.findall(r"^  psdb (.*)", output, re.MULTILINE)):
            words = shlex.split(command)
            port = int(words[words.index("--port") + 1]) if "--port" in words else 0
            if words[0] == "up":
                server = Cluster(Path(words[2]), *words[3:])
            else:
                server = Server(words, tmp_path / f"log{number}", port)
            servers.append(stack.enter_context(server))
        yield servers


def direct(server):
    return MongoClient(server.uri, directConnection=True)


@pytest.mark.parametrize("shards", [3, 2])
def test_a_cluster_that_has_lost_a_shard(tmp_path, shards):
    with Cluster(tmp_path / "old", "--shards", str(shards)) as original:
        client = original.client()
        wait_until(lambda: client.admin.command("removeShard", "shard1")["state"] == "completed")
        fill(client)
        good("backup", str(tmp_path / "backup"), "--uri", original.uri)
    output = restore(tmp_path, "--port", str(consecutive_ports(5)))
    if shards == 3:
        with Cluster(tmp_path / "new", "--shards", "3") as copy:
            assert good_documents(copy.client()) == 100
    with started(tmp_path, output) as (copy,):
        assert good_documents(copy.client()) == 100
        assert copy.client().config.shards.count_documents({}) == shards - 1


@pytest.mark.parametrize("flags", [(), ("--replset", "rs")])
def test_the_journal_filters_and_the_start_of_small_deployments(tmp_path, flags):
    with Cluster(tmp_path / "old", *flags) as original:
        client = original.client()
        client.shop.o.insert_many({"_id": n, "v": "good"} for n in range(20))
        client.shop.other.insert_one({})
        for count in (2, 2, 20):
            with client.start_session() as session, session.start_transaction():
                query = {"_id": {"$lt": count}}
                client.shop.o.update_many(query, {"$inc": {"n": 1}}, session=session)
        client.shop.other.drop()
        good("backup", str(tmp_path / "backup"), "--uri", original.uri)
    for options, names in (
        ((), ["update", "drop"]),
        (("--minDocuments", "1"), ["update"] * 3 + ["drop"]),
        (("--minDocuments", "21", "--namespace", "shop"), ["drop"]),
        (("--operation", "drop"), ["drop"]),
        (("--namespace", "shop.o"), ["update"]),
    ):
        assert [
            row[2] for row in rows_of(good("journal", str(tmp_path / "old"), *options))
        ] == names
    with started(tmp_path, restore(tmp_path)) as (copy,):
        assert good_documents(copy.client()) == 20


def everything_from(client):
    """Return a server's descriptions of its deployment, and all of its own collections."""
    names = ("hello", "replSetGetConfig", "replSetGetStatus", "serverStatus", "connPoolStats")
    found = [client.admin.command(name, check=False) for name in (*names, "getShardMap")]
    if not found[0].get("arbiterOnly"):
        for db in {"admin", "config", "local"} & set(client.list_database_names()):
            found += [list(client[db][name].find()) for name in client[db].list_collection_names()]
    return str(found)


def test_a_copy_knows_no_address_of_the_original(tmp_path):
    ports = {"config": free_ports(1), "a": free_ports(4), "b": free_ports(1)}
    roles = [
        {"arbiterOnly": True},
        {"priority": 3, "tags": {"dc": "east"}},
        {"priority": 0, "tags": {"dc": "west"}},
        {"priority": 0, "votes": 0, "hidden": True, "secondaryDelaySecs": 1},
    ]
    members = [
        {"_id": n, "host": f"127.0.0.1:{port}", "horizons": {"out": f"localhost:{port}"}, **role}
        for n, (port, role) in enumerate(zip(ports["a"], roles, strict=True))
    ]
    settings = {"getLastErrorModes": {"both": {"dc": 2}}, "electionTimeoutMillis": 1500}
    original = ByHand(tmp_path / "old", ports=ports)
    with original.running() as client, direct(original.servers["a1"]) as primary:
        primary.admin.command(
            "replSetInitiate", {"_id": "a", "members": members, "settings": settings}
        )
        good("initiate", "--configdb", original.host("config"), "--shard", original.host("b"))
        wait_until(lambda: primary.admin.command("hello")["isWritablePrimary"])
        client.admin.command("setDefaultRWConcern", defaultWriteConcern={"w": 1})
        client.admin.command("addShard", f"a/{members[1]['host']}")
        client.admin.command("addShard", original.host("b"))
        fill(client)
        good("backup", str(tmp_path / "backup"), "--uri", original.router.uri)
        output = restore(tmp_path, "--port", str(consecutive_ports(7)))
        assert "horizons of a are discarded" in output
        old = {server.port for server in (*original.servers.values(), original.router)}
        with started(tmp_path, output) as servers, MongoClient(servers[-1].uri, w=1) as copy:
            assert copy.shop.o.delete_many({}).deleted_count == 100
            for server in servers:
                with direct(server) as one:
                    ready = ("isWritablePrimary", "secondary", "arbiterOnly")
                    wait_until(
                        lambda one=one, ready=ready: any(map(one.admin.command("hello").get, ready))
                    )
                    pattern = rf".{{80}}:(?:{'|'.join(map(str, old))})\b"
                    assert not re.findall(pattern, everything_from(one))
                sockets = psutil.Process(server.process.pid).net_connections()
                assert not old & {socket.raddr.port for socket in sockets if socket.raddr}
            with direct(servers[2]) as member:
                config = member.admin.command("replSetGetConfig")["config"]
            for row, wanted in zip(
                [*config["members"], config["settings"]], [*roles, settings], strict=True
            ):
                assert wanted.items() <= row.items()
        assert good_documents(client) == 100


@contextmanager
def replica_set(tmp_path, roles, *flags):
    with ExitStack() as stack:
        servers = []
        for number in range(len(roles)):
            path = tmp_path / f"m{number}"
            arguments = ["shardsvr", "--replSet", "rs", "--dbpath", str(path), *flags]
            servers.append(server := Server(arguments, path))
            server.start()
            stack.callback(lambda one=server: one.process.poll() is None and one.kill())
        client = stack.enter_context(direct(servers[0]))
        members = [
            {"_id": n, "host": f"127.0.0.1:{server.port}", **roles[n]}
            for n, server in enumerate(servers)
        ]
        client.admin.command("replSetInitiate", {"_id": "rs", "members": members})
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        yield client, servers


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_the_offline_backup_of_a_delayed_member_lacks_the_pending_drop(tmp_path, how):
    with replica_set(tmp_path, [{}, {"priority": 0}]) as (client, (_, delayed)):
        client.shop.command("insert", "o", documents=[{"v": "good"}], writeConcern={"w": 2})
        config = client.admin.command("replSetGetConfig")["config"]
        config["members"][1]["secondaryDelaySecs"] = 3600
        client.admin.command("replSetReconfig", config | {"version": config["version"] + 1})
        with direct(delayed) as member:
            wait_until(lambda: good_documents(member))
        client.shop.command("drop", "o", writeConcern={"w": 2})
        getattr(delayed, how)()
    said = good("backup", str(tmp_path / "backup"), "--dbpath", str(delayed.dbpath))
    assert "this member is delayed" in said
    output = restore(tmp_path, "--address", f"rs/127.0.0.1:{free_ports(1)[0]}")
    with started(tmp_path, output) as (server,), MongoClient(server.uri) as copy:
        assert good_documents(copy) == 1


def test_overlapping_journals_are_joined(tmp_path):
    roles = [{}, {"priority": 0}, {"arbiterOnly": True}]
    with replica_set(tmp_path, roles, "--oplogSize", "8") as (client, (primary, lagging, arbiter)):
        client.shop.early.insert_one({})
        good("backup", str(tmp_path / "backup"), "--uri", primary.uri)
        client.shop.early.drop()
        first = min((arbiter.dbpath / "journal").iterdir())
        for _ in range(60):
            client.shop.o.insert_one({"v": "good", "text": "x" * 100_000})
        wait_until(lambda: client.shop.late.insert_one({}) and not first.exists())
        lagging.kill()
        client.shop.o.insert_one({"v": "good"})
        client.shop.late.drop()
    paths = str(arbiter.dbpath), str(lagging.dbpath)
    rows = rows_of(good("journal", *(f"--dbpath={path}" for path in paths)))
    assert [row[-1] for row in rows] == ["shop.early", "shop.late"]
    sources = [f"--replayFrom={path}" for path in paths]
    address = f"--address=rs/127.0.0.1:{free_ports(1)[0]}"
    output = restore(tmp_path, *sources, "--until", rows[1][0], address)
    with started(tmp_path, output) as (server,), MongoClient(server.uri) as copy:
        assert good_documents(copy) == 61
        assert sorted(copy.shop.list_collection_names()) == ["late", "o"]
