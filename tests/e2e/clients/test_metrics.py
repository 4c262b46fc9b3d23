"""`--metricsPort`: Prometheus metrics of routers and members."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from support.replication_kit import consecutive_ports, free_ports
from support.servers import Server
from support.waiting import wait_until


def figures(port: int) -> dict[str, float]:
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as reply:
        assert reply.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        lines = reply.read().decode().splitlines()
    found = (re.fullmatch(r"(\w+\{.*\}) (\S+)", line) for line in lines if line[0] != "#")
    return {one[1]: float(one[2]) for one in found if one is not None}


def test_a_router(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    flags = ("--metricsPort", str(port), "--auth")
    with Server.up(tmp_path / "data", *flags) as server, MongoClient(server.uri) as client:
        inserts = 'mongodb_ss_opcounters{cl_role="mongos",legacy_op_type="insert"}'
        before = figures(port)
        client.admin.command("createUser", "ann", pwd="x", roles=["root"])
        with MongoClient(server.uri, username="ann", password="x") as ann:
            ann.test.things.insert_many([{}, {}, {}])
        after = figures(port)
        assert after['mongodb_up{cl_role="mongos"}'] == 1
        assert after[inserts] == before[inserts] + 3
        with pytest.raises(HTTPError):
            urlopen(f"http://127.0.0.1:{port}/other", timeout=10)


@pytest.mark.long
def test_a_single_process_reports_the_findings_of_its_members(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    errors = 'mongodb_ss_health_errors{cl_role="mongos"}'
    with Cluster(tmp_path / "data", "--metricsPort", str(port)) as cluster:
        admin = cluster.client().admin
        assert figures(port)[errors] == 0
        admin.command("fsync", lock=True)
        assert figures(port)[errors] == 1
        (finding,) = admin.command("serverStatus")["health"]["findings"]
        assert [finding] == admin.command("psdbHealth")["findings"]
        assert finding["kind"] == "fsyncLocked"
        admin.command("fsyncUnlock")
        assert figures(port)[errors] == 0


@pytest.mark.long
def test_each_member_of_a_set_has_a_port(tmp_path: Path) -> None:
    port = consecutive_ports(2)
    flags = ("--replset", "rs0", "--replicas", "2", "--metricsPort", str(port))
    with Cluster(tmp_path / "data", *flags):
        for at, state in ((port, 1), (port + 1, 2)):
            found = wait_until(partial(healthy, at), "the member knows both")
            assert f'mongodb_up{{cl_role="mongod",rs_nm="rs0",rs_state="{state}"}}' in found


def healthy(port: int) -> dict[str, float] | None:
    """Return a member's metrics once it reports all members as healthy."""
    found = figures(port)
    health = [value for name, value in found.items() if "rs_members_health{" in name]
    return found if health == [1, 1] else None
