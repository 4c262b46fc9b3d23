"""The remedies that need real sockets, certificates or logins, run as `psdb status` prints them."""

from __future__ import annotations

import json
import re
import shutil
import socket
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb.status.rendering import render
from psdb_server.auth.relay_rules import MONITORING
from support.certificates import Authority
from support.errors import code_of
from support.forking import run_psdb
from support.replication_kit import Replicas, free_ports
from support.servers import Server
from support.shells import shell
from support.waiting import wait_until

pytestmark = pytest.mark.long
ROOT = {"username": "root", "password": "secret"}


def remedy(*kinds):
    """Declare the kinds of findings that a test provokes. The fixture `operator` checks that."""

    def decorate(test):
        test.kinds = kinds
        return test

    return decorate


class Operator:
    """Runs `psdb status --check` on `hosts`, with the client options in `options`."""

    def __init__(self):
        self.hosts, self.options, self.seen, self._acknowledged = [], {}, set(), 0

    @property
    def flags(self):
        return [f"--{k}" if v is True else f"--{k}={v}" for k, v in self.options.items()]

    def status(self):
        done = run_psdb("status", "--check", "--json", ",".join(self.hosts), *self.flags)
        return json.loads(done.stdout or '{"findings": [], "writable": false}')

    def finding(self, kind, *, command=False):
        """Wait for a finding, and return its part of the printed report."""

        def find():
            report = self.status()
            rows = [
                r for r in report["findings"] if (r["kind"], bool(r["command"])) == (kind, command)
            ]
            return rows and render(report | {"findings": rows[:1]})

        self.seen.add(kind)
        return wait_until(find, kind, seconds=60)

    def paste(self, kind):
        host, text = re.search(
            r"^  On (\S+): (.*)", self.finding(kind, command=True), re.MULTILINE
        ).groups()
        done = shell(host, *self.flags, text=text)
        assert done.returncode == 0, done.stderr

    def write(self):
        with MongoClient(self.hosts, **self.options) as client:
            client.db.c.insert_many([{} for _ in range(50)])
            self._acknowledged += 50
            assert client.db.c.count_documents({}) == self._acknowledged

    def expect_recovery(self):
        def is_well():
            report = self.status()
            return report["writable"] and self.seen.isdisjoint(
                r["kind"] for r in report["findings"]
            )

        wait_until(is_well, "the check passes", seconds=60)
        self.write()


@pytest.fixture
def operator(request):
    yield (operator := Operator())
    assert operator.seen >= set(request.function.kinds)


@pytest.fixture
def start(tmp_path, operator):
    """Return a function that starts a server, and makes it the operator's."""
    with ExitStack() as stack:

        def start(*flags, role="shardsvr"):
            path = [] if role == "router" else ["--dbpath", str(tmp_path / role)]
            server = stack.enter_context(
                Server([role, *path, *flags], tmp_path / role, *free_ports(1))
            )
            operator.hosts = [f"127.0.0.1:{server.port}"]
            return server

        yield start


def move(replicas):
    for member in replicas.members:
        member.stop()
        (member.port,) = free_ports(1)
    replicas.hosts[:] = [f"127.0.0.1:{member.port}" for member in replicas.members]
    replicas.start()


@remedy("notInitiated", "wrongAddress")
def test_the_only_member_on_another_port(tmp_path, operator):
    with Replicas(tmp_path, 1) as replicas:
        operator.hosts = replicas.hosts
        operator.paste("notInitiated")
        operator.expect_recovery()
        move(replicas)
        assert not operator.status()["writable"]
        operator.paste("wrongAddress")
        operator.expect_recovery()
        assert replicas.client().db.c.count_documents({}) == 100


@remedy("notInitiated", "conflictingSets")
def test_a_second_set_of_the_same_name(tmp_path, operator):
    with Replicas(tmp_path, 3) as replicas:
        operator.hosts, (_, second, third) = replicas.hosts[::-1], replicas.members
        operator.paste("notInitiated")
        operator.expect_recovery()
        wait_until(replicas.settled)
        second.stop()
        third.stop()
        shutil.rmtree(third.dbpath)
        third.start()
        assert "rs.initiate" not in str(operator.status())
        replicas.direct(2).admin.command("replSetInitiate")
        assert "Not every set" in operator.finding("conflictingSets")
        third.stop()
        second.start()
        operator.expect_recovery()


@remedy("fullArbiter", "noMajority")
def test_a_set_with_a_key_and_an_arbiter(tmp_path, operator):
    (key := tmp_path / "key").write_text("thekeyofthisset")
    key.chmod(0o600)
    with Replicas(tmp_path, 3, "--auth", "--keyFile", str(key), "--oplogSize", "1") as replicas:
        config, admin = replicas.configuration(), replicas.direct(0).admin
        config["members"][1]["priority"], config["members"][2]["arbiterOnly"] = 0, True
        admin.command("replSetInitiate", config)
        replicas.primary()
        admin.command("createUser", "root", pwd="secret", roles=["root"])
        operator.hosts, operator.options = replicas.hosts, ROOT
        operator.expect_recovery()
        relay = {"psdbRelay": replicas.hosts[0], "command": {"replSetReconfig": config}}
        assert code_of(replicas.direct(2).admin.command, relay) == 13  # the localhost exception
        replicas.members[1].stop()
        padding = replicas.direct(0, **ROOT).db

        def is_full():
            insert = {"insert": "pad", "documents": [{"x": "x" * 2**22}]}
            padding.command(insert, writeConcern={"w": "majority", "wtimeout": 500})
            return "fullArbiter" in str(replicas.direct(2).admin.command("psdbHealth"))

        wait_until(is_full, seconds=60)
        operator.paste("fullArbiter")
        operator.expect_recovery()
        replicas.members[1].start()
        move(replicas)
        operator.paste("noMajority")
        operator.expect_recovery()


@remedy("fsyncLocked")
def test_a_router_relays_a_remedy_for_a_user_with_the_privilege(tmp_path, operator):
    with Cluster(tmp_path / "data", "--shards", "2", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        admin, (shard,) = cluster.client(**ROOT).admin, cluster.addresses("shard0")
        admin.command("createUser", "monitor", pwd="secret", roles=["clusterMonitor"])
        monitor = cluster.client(username="monitor", password="secret").admin
        operator.hosts, operator.options = ["{}:{}".format(*admin.client.address)], ROOT
        operator.write()
        admin.command("createUser", "app", pwd="secret", roles=["readWriteAnyDatabase"])
        app = cluster.client(username="app", password="secret").admin
        for command in [{name: "global" if name == "getLog" else 1} for name in MONITORING]:
            relay = {"psdbRelay": shard, "command": command}
            assert "serverIdentity" not in monitor.command(relay)
            assert (
                code_of(app.command, relay) == code_of(cluster.client().admin.command, relay) == 13
            )
            assert code_of(admin.command, relay | {"psdbRelay": operator.hosts[0]}) == 74
        for user, host, command, code in (
            (admin, shard, {"hello": 1, "saslSupportedMechs": "admin.root"}, 2),
            (admin, shard, {"psdbHealth": 1, "check": True}, 2),
            (admin, shard, {"usersInfo": 1}, 2),
            (monitor, shard, {"fsyncUnlock": 1}, 13),
            (admin, shard, {"dropDatabase": 1}, 2),
            (admin, shard, {}, 2),
            (admin, shard, {"fsyncUnlock": 1, "lsid": {}}, 2),
            (admin, operator.hosts[0], {"fsyncUnlock": 1}, 74),
        ):
            assert code_of(user.command, {"psdbRelay": host, "command": command}) == code
        admin.command("fsync", lock=True)
        for _ in [row for row in operator.status()["findings"] if row["command"]]:
            operator.paste("fsyncLocked")
        operator.expect_recovery()


@remedy("expiringCertificate", "invalidCertificate")
def test_a_certificate_expires(tmp_path, operator, start):
    authority, now = Authority.new(tmp_path), datetime.now(UTC).replace(microsecond=0)
    path = authority.issue("server", unit="servers", not_after=now + timedelta(days=1))
    flags = (
        "--tlsMode",
        "requireTLS",
        "--tlsCertificateKeyFile",
        path,
        "--tlsCAFile",
        authority.file,
    )
    server = start(*flags, "--tlsAllowConnectionsWithoutCertificates")
    operator.options = {"tls": True, "tlsCAFile": authority.file}
    operator.write()
    with MongoClient(operator.hosts, **operator.options) as client:
        assert client.admin.command("serverStatus")["security"] == {
            "SSLServerSubjectName": "CN=server,OU=servers,O=psdb tests",
            "SSLServerCertificateExpirationDate": now.replace(tzinfo=None) + timedelta(days=1),
        }
        authority.issue("server", unit="servers")
        operator.paste("expiringCertificate")
        operator.expect_recovery()
        authority.issue(
            "server", unit="servers", not_after=datetime.now(UTC) + timedelta(seconds=5)
        )
        client.admin.command("rotateCertificates")
    assert "has expired" in operator.finding("invalidCertificate")
    authority.issue("server", unit="servers")
    server.stop()
    server.start()
    operator.expect_recovery()


@remedy("expiringCertificate")
def test_the_certificate_for_outgoing_connections_expires(tmp_path, operator, start):
    authority, tomorrow = Authority.new(tmp_path), datetime.now(UTC) + timedelta(days=1)
    path = authority.issue("member", unit="servers", not_after=tomorrow)
    own = "--tlsCertificateKeyFile", authority.issue("server", unit="servers")
    start("--tlsMode", "preferTLS", *own, "--tlsCAFile", authority.file, "--tlsClusterFile", path)
    operator.write()
    authority.issue("member", unit="servers")
    assert path in operator.finding("expiringCertificate", command=True)
    operator.paste("expiringCertificate")
    operator.expect_recovery()


@remedy("connectionLimit", "refusedConnection")
def test_too_many_connections(operator, start):
    server = start("--maxConns", "100")
    operator.write()
    with ExitStack() as stack:
        for count, kind in ((90, "connectionLimit"), (20, "refusedConnection")):
            for _ in range(count):
                stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
            assert "--maxConns" in operator.finding(kind)
    operator.expect_recovery()


@remedy("sessionLimit")
def test_too_many_sessions(operator, start):
    start("--setParameter", "maxSessions=10")
    operator.write()
    with MongoClient(operator.hosts) as client, ExitStack() as stack:
        for _ in range(10):
            client.db.c.find_one(session=stack.enter_context(client.start_session()))
        operator.finding("sessionLimit")
    operator.expect_recovery()


@remedy("failPoint", "writesBlocked", "fsyncLocked")
def test_the_default_cluster_refuses_writes(operator, start):
    start("--setParameter", "enableTestCommands=1", role="up")
    operator.write()
    data = {"failCommands": ["insert"], "errorCode": 2}
    with MongoClient(operator.hosts) as client:
        for kind, command in (
            ("failPoint", {"configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data}),
            ("writesBlocked", {"setUserWriteBlockMode": 1, "global": True}),
            ("fsyncLocked", {"fsync": 1, "lock": True}),
        ):
            client.admin.command(command)
            operator.paste(kind)
            operator.expect_recovery()


@remedy("noShards")
def test_a_cluster_without_shards(operator, start):
    shard, config = start(), start(role="configsvr")
    start("--configdb", f"127.0.0.1:{config.port}", role="router")
    operator.finding("noShards")
    with MongoClient(operator.hosts) as client:
        client.admin.command("addShard", f"127.0.0.1:{shard.port}")
    operator.expect_recovery()


@remedy("partialBackup")
def test_an_external_shard_that_the_backup_omits(tmp_path, start, operator):
    external = f"127.0.0.1:{start().port}"
    server = start("--backupTo", str(tmp_path / "backup"), role="up")
    with MongoClient(server.uri) as client:
        client.admin.command("addShard", external, name="far", foreign=True)
        assert "omits the external shards: far" in operator.finding("partialBackup")
        wait_until(lambda: client.admin.command("removeShard", "far")["state"] == "completed")
    operator.expect_recovery()
