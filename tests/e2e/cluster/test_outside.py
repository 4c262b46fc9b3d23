"""The tools on a machine that reaches only the routers of a cluster."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager

import pytest
from pymongo import MongoClient

from e2e.cluster.namespaces import ETC_NETNS, ROOT, Network, ip, why_not
from psdb.directory.key_file import write_key
from support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.changes_network, pytest.mark.timeout(600)]

SETS = ["--configdb", "config/config1:27019", "--shard", "a/a1:27018,a2:27018,a3:27018"]
MEMBERS = ["a1:27018", "a2:27018", "a3:27018", "config1:27019"]
PSDB = [sys.executable, "-P", "-m", "psdb"]
READ_DASHBOARD = """
import json, sys
from e2e.dashboard.dashboards import Dashboard
with Dashboard(sys.argv[1], cold=True) as dashboard:
    if "@" in sys.argv[1]:
        _, headers, _ = dashboard.send("POST", "/api/login", b'{"user": "root", "password": "top"}')
        dashboard.headers["Cookie"] = headers["Set-Cookie"].split(";")[0]
    state = {"tick": 0}
    while state["tick"] < 8 or state["loading"]:
        state = dashboard.ask("news", after=state["tick"])
print(json.dumps(state))
"""


def run(service, *command, code=0):
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests")}
    line = service.inside(list(map(str, command)))
    done = subprocess.run(line, capture_output=True, text=True, timeout=200, env=environment)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


@contextmanager
def cluster(directory, *, auth=False, wrappers=None):
    """Yield the network, whose service `host` has neither names of members nor routes to them."""
    if problem := why_not():
        pytest.skip(problem)
    write_key(directory / "key", os.urandom)
    roles = {name: ["shardsvr", "--replSet=a", "--dbpath=/data/db"] for name in ("a1", "a2", "a3")}
    roles["config1"] = ["configsvr", "--replSet=config", "--dbpath=/data/db"]
    roles |= {name: ["router", *SETS[:2]] for name in ("router1", "router2")}
    flags = ["--bind_ip_all", f"--keyFile={directory / 'key'}", "--noauth"]
    specs = {
        name: {"command": [*(wrappers or {}).get(role[0], ()), *PSDB, *role, *flags]}
        for name, role in roles.items()
    }
    specs["host"] = {"command": [*PSDB, "up", "--dbpath=/data/db"]}  # the target of a sync
    with Network(directory, specs) as network:
        host = network["host"]
        (ETC_NETNS / host.namespace / "hosts").write_text("127.0.0.1 localhost\n")
        for member in MEMBERS:
            address = network[member.split(":")[0]].address
            ip("route", "add", "unreachable", address, inside=host.namespace)
        for service in network.daemons():
            service.start()
        run(network["router1"], *PSDB, "initiate", *SETS, "--router=router1:27017")
        with MongoClient(network["router1"].address) as client:
            wait_until(
                lambda: (
                    client.config.mongos.count_documents({})
                    == 2 - bool(wrappers and "router" in wrappers)
                ),
                seconds=90,
            )
            if auth:
                client.admin.command("createUser", "root", pwd="top", roles=["root"])
        for name in roles if auth else ():
            network[name].stop()
            network[name].spec["command"][-1] = "--auth"  # in place of --noauth
            network[name].start()
        uri = f"mongodb://{'root:top@' * auth}{network['router1'].address}:27017"
        check = host.inside([*PSDB, "status", "--check", "--json", uri])
        wait_until(
            lambda: b'"findings": []' in subprocess.run(check, capture_output=True).stdout,
            seconds=90,
        )
        yield network, uri


def status(service, uri, code=0):
    return json.loads(run(service, *PSDB, "status", "--json", uri, code=code))


def dashboard(service, uri):
    return json.loads(run(service, sys.executable, "-c", READ_DASHBOARD, uri))


def roles_of(report):
    """Return the roles without the outcome of elections, which may change between two reports."""
    rows = {row["address"]: row["role"] for one in report["sets"] for row in one["members"]}
    return ["up" if rows[name] in ("PRIMARY", "SECONDARY") else rows[name] for name in MEMBERS]


def findings_of(report):
    return {(row["kind"], row["member"]) for row in report["findings"]}


@pytest.mark.parametrize("auth", [False, True])
def test_every_tool_needs_only_a_router(tmp_path, auth):
    with cluster(tmp_path, auth=auth) as (network, uri):
        host, data = network["host"], tmp_path / "c.json"
        for report in (status(host, uri), dashboard(host, uri)):
            assert roles_of(report) == ["up"] * 4
            assert [row.get("role", "ROUTER") for row in report["routers"]] == ["ROUTER"] * 2
        data.write_text('{"_id":1}\n')
        run(host, *PSDB, "ping", "--ready", uri)
        run(host, *PSDB, "import", "--uri", uri, "-d", "test", "-c", "c", data)
        assert run(host, *PSDB, "export", "--uri", uri, "-c", "c") == data.read_text()
        assert run(host, *PSDB, "shell", uri, "--eval", "db.c.countDocuments()") == "1\n"
        run(host, *PSDB, "backup", tmp_path / "backup", "--uri", uri)
        run(host, *PSDB, "restore", tmp_path / "backup", "--dbpath", tmp_path / "restored")
        sync = ["sync", "--from", uri, "--to=mongodb://127.0.0.1", "--state", tmp_path / "sync"]
        run(host, *PSDB, *sync, "--writesStopped")
        assert run(host, *PSDB, "export", "-c", "c") == data.read_text()
        run(host, *PSDB, "compat", uri, "--area", "text-and-geo")
        router = ["--router", f"{network['router1'].address}:27017", *["-uroot", "-ptop"] * auth]
        assert "a is a shard" in run(host, *PSDB, "initiate", *SETS, *router)

        network["a2"].kill()
        network["a3"].kill()
        lost = host.inside([*PSDB, "status", uri])
        wait_until(lambda: b"force" in subprocess.run(lost, capture_output=True).stdout, seconds=90)
        outside, inside = (status(network[name], uri, 1) for name in ("host", "router2"))
        page = dashboard(host, uri)
        assert roles_of(outside) == roles_of(inside) == ["up", "unreachable", "unreachable", "up"]
        assert roles_of(page) == ["up", "DOWN", "DOWN", "up"]
        assert findings_of(outside) == findings_of(inside) == findings_of(page)
        (advice,) = [row for row in outside["findings"] if row["command"]]
        assert uri.endswith(advice["runOn"])
        run(host, *PSDB, "shell", uri, "--eval", advice["command"])
        run(host, *PSDB, "shell", uri, "--eval", "db.c.insertOne({})")


def test_a_forwarded_member_of_a_minority_is_not_advised_to_force(tmp_path):
    with cluster(tmp_path) as (network, _):
        host, member = network["host"], network["a1"]
        ip("route", "del", "unreachable", member.address, inside=host.namespace)
        address = f"{member.address}:27018"
        assert "DOWN" not in str(dashboard(host, address)["sets"])
        for name in ("a2", "a3"):
            ip("route", "add", "blackhole", network[name].address, inside=member.namespace)
        ask = host.inside([*PSDB, "status", address])

        def advice():
            text = subprocess.run(ask, capture_output=True, text=True).stdout
            assert "force: true" not in text
            return "Run psdb status in the members' network" in text

        wait_until(advice, seconds=90)


@pytest.mark.parametrize(("flag", "hostname", "expected"), [
    ("--bind_ip_all", "db", "db"), ("--bind_ip_all", "unlisted", "localhost"),
    ("--bind_ip=localhost", "db", "localhost"), ("--bind_ip=localhost,db", "unlisted", "db"),
])  # fmt: skip
def test_the_default_name_of_a_member(tmp_path, flag, hostname, expected):
    if problem := why_not():
        pytest.skip(problem)
    spec = {"command": [*PSDB, "shardsvr", "--replSet=r", "--dbpath=/data/db", flag]}
    with Network(tmp_path, {"db": spec}) as network:
        spec["hostname"] = hostname  # after the hosts file was written
        network["db"].start()
        network["db"].wait_answers()
        said = run(network["db"], *PSDB, "shell", "--port=27018", "--eval", "rs.initiate().me")
        assert said == f"{expected}:27018\n"


def test_a_default_name_follows_only_a_name_that_resolves(tmp_path):
    if problem := why_not():
        pytest.skip(problem)
    spec = {"command": [*PSDB, "shardsvr", "--replSet=r", "--dbpath=/data/db", "--bind_ip_all"]}
    with Network(tmp_path, {"db": spec}) as network:
        for hostname, script, expected in (
            ("db", "rs.initiate().me", "db"),
            ("unlisted", "db.hello().me", "localhost"),
            ("db", "db.hello().me", "db"),
        ):
            spec["hostname"] = hostname
            network["db"].start()
            network["db"].wait_answers()
            said = run(network["db"], *PSDB, "shell", "--port=27018", "--eval", script)
            assert said == f"{expected}:27018\n"
            network["db"].stop()
