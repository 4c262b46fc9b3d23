"""Multi-process `psdb up`: readiness, supervision, shutdown by one Ctrl-C, and restart."""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from support.forking import run_psdb
from support.processes import command_line, runs
from support.waiting import wait_until
from support.zip_codes import first_session


def status(cluster: Cluster) -> dict[str, Any]:
    address = f"127.0.0.1:{cluster.processes()[0]['port']}"
    done = run_psdb("status", address, "--json")
    done.check_returncode()
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def test_a_replica_set_of_one(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "data", "--replset", "solo")
    with cluster:
        assert cluster.uri.endswith("/?replicaSet=solo")
        client = cluster.client()
        client.test.c.insert_one({"_id": 1})
        assert client.admin.command("hello")["setName"] == "solo"
    with cluster:
        assert cluster.client().test.c.find_one() == {"_id": 1}


@pytest.mark.long
def test_a_restart_reports_that_it_keeps_the_ports(tmp_path: Path) -> None:
    flags = "--replset", "rs0", "--replicas", "1"
    with Cluster(tmp_path / "data", *flags) as cluster:
        port = cluster.port
        assert "--port" not in cluster.errors()
    with Cluster(tmp_path / "data", *flags, port=port + 1) as cluster:
        assert cluster.port == port
        assert f"applies only to new servers; the cluster keeps {port}" in cluster.errors()


@pytest.mark.long
def test_servers_started_without_fork(tmp_path: Path) -> None:
    """This is the mode on macOS, where a forked process is unsafe without exec."""
    cluster = Cluster(tmp_path / "data", "--replset", "solo")
    cluster.program = (
        "-c",
        (
            "import sys; from psdb import cli; from psdb.launch import fork_server; "
            "fork_server.EXECS = True; "
            "sys.exit(cli.main())"
        ),
    )
    with cluster:
        cluster.client().test.c.insert_one({"_id": 1})
        (pid,) = cluster.pids().values()
        assert " -P -m psdb shardsvr " in command_line(pid)


@pytest.mark.long
def test_status_of_a_replica_set(replica_set: Cluster) -> None:
    def all_are_in() -> bool:
        (found,) = status(replica_set)["sets"]
        roles = sorted(member["role"] for member in found["members"])
        return roles == ["PRIMARY", "SECONDARY", "SECONDARY"]

    wait_until(all_are_in, "all members are in")
    (found,) = status(replica_set)["sets"]
    assert found["term"] >= 1
    assert [member["address"] for member in found["members"]] == replica_set.addresses("rs0")


@pytest.mark.long
@pytest.mark.parametrize("how", ["ranged", pytest.param("hashed", marks=pytest.mark.soak)])
def test_a_sharded_cluster_of_processes(tmp_path: Path, how: str) -> None:
    cluster = Cluster(
        tmp_path / "data", "--shards", "3", "--replicas", "1", "--configsvrs", "1", "--routers", "2"
    )
    with cluster:
        client = cluster.client()
        first_session(client, cluster.processes()[1]["port"], how)
        for name in ("one", "two", "three", "four"):
            client[name].c.insert_many([{"_id": number} for number in range(10)])
        shown = status(cluster)
        assert [one["name"] for one in shown["sets"] if one["role"] == "shard"] == [
            "shard0",
            "shard1",
            "shard2",
        ]
        primaries = {row["primary"] for row in client.config.databases.find()}
        assert primaries == {"shard0", "shard1", "shard2"}

        # A child that dies is started again, with its data.
        addresses = cluster.addresses("shard0")
        wait_until(lambda: cluster.all_serve(addresses), "shard0 serves")
        for address in addresses:
            old = cluster.pids()[address]
            cluster.signal(address, signal.SIGKILL)
            wait_until(
                lambda address=address, old=old: cluster.pids().get(address, old) != old,
                "it runs again",
            )
            wait_until(lambda: cluster.all_serve(addresses), "shard0 serves")
        assert "signal SIGKILL" in cluster.errors()
        assert client.one.c.count_documents({}) == 10
        router = f"127.0.0.1:{cluster.processes()[0]['port']}"
        cluster.signal(router, signal.SIGKILL)
        assert client.two.c.count_documents({}) == 10
        children = list(cluster.pids().values())
        assert cluster.stop() == 0
        assert not any(map(runs, children))
    with cluster:
        client = cluster.client()
        for name in ("one", "two", "three", "four"):
            assert client[name].c.count_documents({}) == 10
        # With this process killed, the children stop by themselves.
        assert cluster.process is not None
        children = list(cluster.pids().values())
        client.close()  # closing it later would wait for a server on which to end its sessions
        cluster.process.kill()
        wait_until(lambda: not any(map(runs, children)), "the children stop")


@pytest.mark.long
def test_a_member_that_cannot_start_stops_the_cluster(tmp_path: Path) -> None:
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "psdb",
            "up",
            "--replset",
            "rs0",
            "--port",
            "0",
            "--dbpath",
            str(tmp_path),
            "--setParameter",
            "nonsense=1",
        ],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 2
    assert "rs0-0 cannot start" in done.stderr
    assert "nonsense" in done.stderr


@pytest.mark.long
def test_the_first_client_finds_all_shards(tmp_path: Path) -> None:
    """The client waits for the port, not for the line "PSDB is ready"."""
    cluster = Cluster(tmp_path / "data")
    command = [
        sys.executable,
        "-m",
        "psdb",
        "up",
        "--shards",
        "2",
        "--port",
        "0",
        "--dbpath",
        str(cluster.dbpath),
    ]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            wait_until((cluster.dbpath / "cluster.json").exists, "the ports are chosen")
            port = cluster.processes()[0]["port"]
            wait_until(lambda: is_open(port), "the router listens")
            with MongoClient[dict[str, Any]]("127.0.0.1", port) as client:
                assert len(client.admin.command("listShards")["shards"]) == 2
                client.test.c.insert_one({})
        finally:
            process.send_signal(signal.SIGTERM)


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.long
def test_a_restart_on_a_port_in_use_says_that_the_port_is_fixed(tmp_path: Path) -> None:
    with Cluster(tmp_path / "data", "--replset", "solo") as cluster:
        port = cluster.port
    with socket.create_server(("127.0.0.1", port)):
        done = run_psdb("up", "--replset", "solo", "--port=0", f"--dbpath={tmp_path / 'data'}")
    assert done.returncode == 48
    assert "the cluster keeps its ports" in done.stderr
