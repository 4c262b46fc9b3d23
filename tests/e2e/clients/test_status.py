"""`psdb status`: output for healthy and partly unreachable clusters."""

from __future__ import annotations

import asyncio
import json
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from types import SimpleNamespace

import dns.rdata
import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb.client.target import Target
from psdb.status.balancing import failed_tasks
from psdb.status.health import Servers
from psdb.status.rendering import render
from psdb.status.report import member_rows
from support.forking import run_psdb
from support.servers import Server
from support.waiting import wait_until


def psdb_status(*arguments: str) -> subprocess.CompletedProcess[str]:
    return run_psdb("status", *arguments)


@pytest.mark.long
def test_the_default_cluster(server: Server) -> None:
    address = f"127.0.0.1:{server.port}"
    done = psdb_status(address, "--json")
    assert done.returncode == 0, done.stderr
    status = json.loads(done.stdout)
    assert status["kind"] == "router"
    (shard,) = [one for one in status["sets"] if one["role"] == "shard"]
    assert (shard["name"], [member["role"] for member in shard["members"]]) == (
        "shard0",
        ["PRIMARY"],
    )
    (config,) = [one for one in status["sets"] if one["role"] == "config servers"]
    assert config["members"] == [{"address": "in-process:0", "role": "PRIMARY"}]
    shown = psdb_status(address).stdout
    assert "router at" in shown
    assert "shard0" in shown


@pytest.mark.long
def test_a_connection_string_is_accepted(server: Server) -> None:
    """The first server that responds is used."""
    uri = f"mongodb://127.0.0.1:1,127.0.0.1:{server.port}/shop?replicaSet=rs0"
    done = psdb_status(uri, "--json")
    assert json.loads(done.stdout)["address"] == f"127.0.0.1:{server.port}"
    result = subprocess.run(
        [sys.executable, "-m", "psdb", "ping", uri], capture_output=True, text=True, check=True
    )
    assert result.stdout == f"127.0.0.1:{server.port} answers\n"


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("h", ["h:27017"]),
        ("h:1", ["h:1"]),
        ("[::1]", ["[::1]:27017"]),
        ("[::1]:5,h", ["[::1]:5", "h:27017"]),
        ("mongodb://me:secret@a:1,b:2/db?replicaSet=rs0", ["a:1", "b:2"]),
        ("mongodb://me:secret@a:1/?appName=x/y", ["a:1"]),
        ("mongodb://me:what%3F@a:1/db", ["a:1"]),
    ],
)
def test_addresses(text: str, found: list[str]) -> None:
    assert list(Target.parse(text).hosts) == found


@pytest.mark.parametrize("text", ["", "h:port", ":1", "h:65536", "a,,b"])
def test_invalid_addresses(text: str) -> None:
    done = psdb_status(text)
    assert done.returncode == 2
    assert "bad address" in done.stderr


@pytest.mark.parametrize(("query", "login"), [
    ("ssl=true;authSource=x", {"tls": True, "authSource": "x"}),
    ("tlsinsecure=true", {"tls": True, "tlsInsecure": True, "authSource": "db"}),
    ("ssl=false", {"tls": False, "authSource": "db"}),
])  # fmt: skip
def test_the_login_of_a_connection_string(query, login) -> None:
    found = Target.parse(f"mongodb://a%40b:p%2B@h/db?{query}")
    assert found.login == login | {"username": "a@b", "password": "p+"}
    assert found.uri == f"mongodb://h/?{query}"


@pytest.mark.parametrize("rest", ["h/?ssl=TRUE", "h/?tsl=true", "h/?tlsCAFile=/none", "h:0/"])
def test_an_invalid_connection_string_is_refused_without_its_password(rest) -> None:
    with pytest.raises(ValueError, match="invalid connection string") as caught:
        Target.parse(f"mongodb://me:secret@{rest}")
    assert "secret" not in str(caught.value)


def test_a_seed_list_from_dns(monkeypatch) -> None:
    def resolve(name, kind, **_options):
        if kind == "TXT":
            return [SimpleNamespace(strings=[b"replicaSet=rs0"])]
        assert name == "_mongodb._tcp.db.example.test"
        return [dns.rdata.from_text("IN", "SRV", f"0 0 {n} m{n}.example.test.") for n in (1, 2)]

    monkeypatch.setattr("dns.resolver.resolve", resolve)
    found = Target.parse("mongodb+srv://me:p@db.example.test/shop")
    assert found.hosts == ("m1.example.test:1", "m2.example.test:2")
    assert (found.login["tls"], found.options["replicaset"]) == (True, "rs0")
    assert found.uri == "mongodb+srv://db.example.test/?"


@pytest.mark.long
def test_an_unreachable_server() -> None:
    done = psdb_status("127.0.0.1:1")
    assert done.returncode == 1
    assert "127.0.0.1:1" in done.stderr


async def displayed(rows, silent=()):
    servers = Servers(Target())
    try:
        return await member_rows(servers, rows, silent)
    finally:
        await servers.close()


def test_a_member_that_only_its_peers_report_is_marked() -> None:
    (member,) = asyncio.run(displayed([{"name": "h:1", "stateStr": "SECONDARY"}], ["h:1"]))
    assert (member["role"], member["reason"]) == ("SECONDARY", "(does not reply; last known role)")


def test_a_failed_background_task_is_named() -> None:
    failed = [{"name": "balance", "failures": 3, "lastError": "KeyError: 'x'"}]
    (text,) = failed_tasks({"backgroundTasks": {"failed": failed}})
    assert text == "the background task balance has failed: KeyError: 'x' (failures: 3)"
    status = {"address": "h:1", "version": "1", "kind": "member", "sets": [], "failedTasks": [text]}
    assert render(status).endswith(f"WARNING: {text}")


def test_text_output() -> None:
    text = render(
        {
            "address": "h:1",
            "version": "1",
            "kind": "router",
            "sets": [
                {
                    "name": "a",
                    "shard": "a",
                    "role": "shard",
                    "term": 3,
                    "draining": True,
                    "members": [
                        {
                            "address": "h:2",
                            "role": "PRIMARY",
                            "lagSeconds": 0.0,
                            "uptimeSeconds": 7300,
                        },
                        {
                            "address": "h:3",
                            "role": "SECONDARY",
                            "lagSeconds": 1.5,
                            "uptimeSeconds": 100,
                        },
                        {"address": "h:4", "role": "unreachable", "reason": "refused"},
                    ],
                },
                {"name": "b", "shard": "b", "role": "shard", "term": None, "members": []},
            ],
            "routers": [{"address": "h:1", "up": 600}],
            "chunks": {"db.c": {"a": 2}, "db.longer": {"a": 1, "b": 12}},
        }
    )
    assert (
        text
        == """\
PSDB 1, router at h:1

a (shard)  term 3  draining
  h:2                      PRIMARY      up 2 h
  h:3                      SECONDARY   lag 1.5 s  up 100 s
  h:4                      unreachable refused

b (shard)

routers
  h:1                      up 10 min

chunks          a       b
db.c            2       0
db.longer       1      12"""
    )


@pytest.mark.long
def test_a_stale_heartbeat_is_no_lag_but_a_member_that_is_behind_has_one(tmp_path) -> None:
    with Cluster(tmp_path / "data", "--replset", "a", "--replicas", "2") as cluster:
        client = cluster.client(w=2)
        client.test.c.insert_one({})
        reply = client.admin.command("replSetGetStatus")
        primary, secondary = sorted(reply["members"], key=lambda row: row["state"])

        def lag() -> float:
            rows = asyncio.run(displayed([primary, secondary]))
            return rows[1]["lagSeconds"]

        secondary["optimeDate"] = primary["optimeDate"] - timedelta(seconds=10)
        assert lag() == 0
        primary["optimeDate"] += timedelta(seconds=100)
        assert 80 <= lag() <= 100


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_last_config_server_is_one_that_replaced_another(tmp_path) -> None:
    def members():
        done = psdb_status(cluster.uri, "--json")
        sets = json.loads(done.stdout)["sets"]  # none while the router waits for a stopped server
        rows = sets[-1]["members"] if sets else []
        return done.returncode, {row["address"]: row["role"] for row in rows}

    with (
        Cluster(tmp_path / "data", "--configsvrs", "3") as cluster,
        Server(
            [
                "configsvr",
                "--replSet",
                "config",
                "--dbpath",
                str(tmp_path / "new"),
                "--keyFile",
                str(tmp_path / "data/cluster.key"),
                "--noauth",
            ],
            tmp_path / "new",
        ) as successor,
    ):
        old, new = cluster.addresses("config"), f"127.0.0.1:{successor.port}"
        primary = cluster.wait_for_primary(old)
        replaced = next(one for one in old if one != primary)
        kept = [one for one in old if one != replaced]
        with MongoClient(kept, replicaSet="config") as client:

            def reconfigure(change):
                config = client.admin.command("replSetGetConfig")["config"]
                config |= {"version": config["version"] + 1, "members": change(config["members"])}
                return client.admin.command("replSetReconfig", config)

            reconfigure(lambda rows: [*rows, {"_id": 9, "host": new}])
            wait_until(lambda: members()[1].get(new) == "SECONDARY")
            wait_until(lambda: reconfigure(lambda rows: [r for r in rows if r["host"] != replaced]))
        wait_until(lambda: replaced not in cluster.client().admin.command("getShardMap")["hosts"])
        assert members()[0] == 0
        for address in old:
            cluster.signal(address, signal.SIGSTOP)
        expected = 1, {**dict.fromkeys(kept, "unreachable"), new: "SECONDARY"}
        wait_until(lambda: members() == expected, seconds=90)
        assert members() == expected


@pytest.mark.long
def test_shards_that_do_not_know_the_user_show_their_roles(tmp_path) -> None:
    with Cluster(tmp_path / "data", "--shards", "2", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        done = psdb_status(cluster.uri.replace("//", "//root:secret@"))
        assert (done.returncode, done.stdout.count(" PRIMARY ")) == (0, 3), done.stdout
        assert done.stdout.endswith("balancer on, nothing to do\n")


@pytest.mark.long
def test_a_monitoring_user_sees_what_the_balancer_has_to_do(tmp_path) -> None:
    with Cluster(tmp_path / "data", "--shards", "2", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        run = cluster.client(username="root", password="secret").admin.command
        run("createUser", "watcher", pwd="secret", roles=["clusterMonitor"])
        run("enableSharding", "d", primaryShard="shard0")
        run("shardCollection", "d.c", key={"k": 1})
        uri = cluster.uri.replace("//", "//watcher:secret@")
        assert psdb_status(uri).stdout.endswith("balancer on, nothing to do\n")
        run("balancerStop")
        run("addShardToZone", "shard1", zone="far")
        run("updateZoneKeyRange", "d.c", min={"k": 0}, max={"k": 5}, zone="far")
        assert "d.c: some chunks are outside their zone" in psdb_status(uri).stdout


@pytest.mark.long
def test_running_moves(tmp_path) -> None:
    flags = "--shards", "2", "--setParameter", "enableTestCommands=1"
    with Cluster(tmp_path / "data", *flags) as cluster, ThreadPoolExecutor() as pool:
        client = cluster.client()
        run = client.admin.command
        run("enableSharding", "d", primaryShard="shard0")
        run("shardCollection", "d.c", key={"k": 1})
        client.d.c.insert_many([{"k": k} for k in range(10)])
        client.d.other.insert_one({})
        recipient = client.config.shards.find_one({"_id": "shard1"})["host"].rpartition("/")[2]

        def check(command, delayed_step, text):
            data = {"failCommands": [delayed_step], "failInternalCommands": True}
            data |= {"blockConnection": True, "blockTimeMS": 5000}
            with MongoClient(recipient) as shard:
                shard.admin.command(
                    "configureFailPoint", "failCommand", mode={"times": 1}, data=data
                )
            moving = pool.submit(run, command)
            wait_until(lambda: text in psdb_status(cluster.uri).stdout, text, seconds=15)
            moving.result()

        check(
            {"moveChunk": "d.c", "find": {"k": 0}, "to": "shard1"},
            "_shardsvrReceiveEnd",
            "d.c: moving the range from −∞ up to ∞ to shard1; documents copied: 10\n",
        )
        check(
            {"reshardCollection": "d.c", "key": {"_id": 1}, "numInitialChunks": 2},
            "_shardsvrReshardFinish",
            "d.c: reshardCollection is running; documents copied: 10 of about 10\n",
        )
        check(
            {"movePrimary": "d", "to": "shard1"},
            "_shardsvrTakeCopies",
            "d: movePrimary to shard1 is running",
        )
        assert psdb_status(cluster.uri).stdout.endswith("balancer on, nothing to do\n")


def test_no_lag_without_a_log_and_no_uptime_when_stopped() -> None:
    rows = [
        {"name": "127.0.0.1:1", "stateStr": "PRIMARY", "optimeDate": datetime(2026, 1, 1)},
        {"name": "127.0.0.1:2", "stateStr": "STARTUP2", "optimeDate": datetime(1970, 1, 1)},
        {"name": "127.0.0.1:3", "stateStr": "DOWN", "health": 0, "uptime": 0},
    ]
    _, empty, stopped = asyncio.run(displayed(rows))
    assert empty.keys() == stopped.keys() == {"address", "role"}


@pytest.mark.parametrize(
    "query",
    ["maxIdleTimeMS=0&appName=a", "appName=a&serverSelectionTryOnce=false&waitQueueTimeoutMS=0"],
)
def test_options_that_state_the_drivers_default_are_accepted(query: str) -> None:
    assert Target.parse(f"mongodb://127.0.0.1/?{query}").options == {"appname": "a"}
