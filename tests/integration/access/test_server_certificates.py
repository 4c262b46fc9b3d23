"""The dates and usages of servers' certificates, and sessions in each `clusterAuthMode`."""

from __future__ import annotations

from contextlib import contextmanager
from datetime import UTC, datetime

import pytest
from bson import Timestamp
from pymongo import MongoClient

from integration.access.conftest import logged_in
from support.certificates import Authority
from support.errors import code_of
from support.key_file_kit import initiate, key_flags
from support.manual_cluster import ByHand
from support.releases import LATEST, RELEASES, checkout_of
from support.servers import Server
from support.tls_kit import answers, client, flags
from support.waiting import wait_until

pytestmark = pytest.mark.long
OPTIONAL = "--tlsAllowConnectionsWithoutCertificates"
EXPIRED = {"not_after": datetime(2001, 1, 1, tzinfo=UTC)}
EARLY = {"not_before": datetime(2900, 1, 1, tzinfo=UTC)}


@pytest.fixture
def authority(tmp_path):
    found = Authority.new(tmp_path)
    found.issue("server", unit="servers")
    return found


@pytest.mark.shows_bugs
def test_a_rotation_refuses_a_certificate_that_is_not_valid_now(tmp_path, authority):
    outgoing = "--tlsClusterFile", authority.issue("member", unit="servers")
    with Server.up(
        tmp_path / "data", *flags(authority, "preferTLS", OPTIONAL, *outgoing)
    ) as server:
        for name in ("server", "member"):
            for dates in (EXPIRED, EARLY):
                authority.issue(name, unit="servers", **dates)
                with client(server) as plain:
                    assert code_of(plain.admin.command, "rotateCertificates") == 140
                assert answers(server, authority)
            authority.issue(name, unit="servers")
    authority.issue("server", unit="servers", **EXPIRED)
    with server:
        assert "is expired or not yet valid" in server.log_path.read_text()


def test_certificates_that_are_only_for_servers_form_a_set(tmp_path, authority):
    authority.restrict_to_servers("server")
    given = flags(authority, "requireTLS", OPTIONAL, *key_flags(tmp_path), "--replSet", "rs")
    given += ["--setParameter", "tlsWithholdClientCertificate=true", "--noauth"]
    paths = tmp_path / "one", tmp_path / "two"
    one, two = (Server(["shardsvr", "--dbpath", str(path), *given], path) for path in paths)
    with one, two, client(one, authority, w=2) as primary:
        rows = [
            {"_id": n, "host": f"127.0.0.1:{server.port}", "priority": n}
            for n, server in enumerate((two, one))
        ]
        primary.admin.command("replSetInitiate", {"_id": "rs", "members": rows})
        wait_until(lambda: primary.admin.command("hello")["isWritablePrimary"])
        assert primary.shop.o.insert_one({}).acknowledged


def mode_flags(directory, authority, mode):
    """With `x509`, there is no key file."""
    found = flags(authority, "preferTLS", "--auth", "--clusterAuthMode", mode)
    return found if mode == "x509" else found + key_flags(directory)


@contextmanager
def two_routers(cluster, other):
    """Start a cluster with the databases `a` and `b` on those shards, and yield its routers."""
    with cluster.running(), other:
        for name in cluster.servers:
            initiate(cluster, name)
        hosts = [f"127.0.0.1:{router.port}" for router in (cluster.router, other)]
        with MongoClient(hosts, username="root", password="p", localThresholdMS=60_000) as root:
            for name in "ab":
                root.admin.command("addShard", cluster.host(name))
                root.admin.command("enableSharding", name, primaryShard=name)
                root[name].c.insert_one({})
            yield hosts


def use_a_session(hosts, *, after_restart=False):
    root = MongoClient(hosts, username="root", password="p", localThresholdMS=60_000)
    with root, root.start_session() as session:
        wait_until(lambda: len(root.nodes) == 2)
        for name in "ab" * 15:
            root.a.c.insert_one({}, session=session)
            assert root.b.c.find_one(session=session)
            if after_restart:  # a router may still have to reconnect
                session.with_transaction(lambda one, c=root[name].c: c.insert_one({}, session=one))
            else:
                with session.start_transaction():
                    root[name].c.insert_one({}, session=session)


def read_after(server, reply, ahead=0):
    """Read after the time of another server's reply, as a session that moves to `server` does."""
    time = Timestamp(reply["operationTime"].time + ahead, reply["operationTime"].inc)
    with server.start_session() as session:
        session.advance_cluster_time(
            reply["$clusterTime"] | ({"clusterTime": time} if ahead else {})
        )
        session.advance_operation_time(time)
        return server.a.c.count_documents({}, session=session)


@pytest.mark.parametrize(
    "modes",
    [
        ("x509", "x509"),
        ("sendX509", "x509"),
        ("x509", "sendX509"),
        ("sendKeyFile", "sendX509"),
        ("keyFile", "sendKeyFile"),
    ],
)
def test_a_session_moves_between_routers(tmp_path, authority, modes):
    """The second router is at another step of a change of mode."""
    first, second = (mode_flags(tmp_path, authority, mode) for mode in modes)
    cluster = ByHand(tmp_path, flags=first)
    other = Server(["router", "--configdb", cluster.host("config"), *second], tmp_path / "other")
    with two_routers(cluster, other) as hosts:
        use_a_session(hosts)
        with logged_in(cluster.router, "root") as one, logged_in(other, "root") as two:
            forged = code_of(read_after, two, one.admin.command("ping"), ahead=1000)
        assert forged == (72 if modes == ("sendX509", "x509") else 204)


def test_a_secondary_without_the_key_file_serves_a_session(tmp_path, authority):
    primary, secondary = (
        Server(
            [
                "shardsvr",
                "--replSet",
                "rs",
                "--dbpath",
                str(tmp_path / mode),
                *mode_flags(tmp_path, authority, mode),
            ],
            tmp_path / mode,
        )
        for mode in ("sendX509", "x509")
    )
    with primary, secondary, MongoClient(primary.uri, directConnection=True) as first:
        rows = [
            {"_id": n, "host": f"127.0.0.1:{server.port}", "priority": n, "votes": n}
            for n, server in enumerate((secondary, primary))
        ]
        first.admin.command("replSetInitiate", {"_id": "rs", "members": rows})
        wait_until(lambda: first.admin.command("hello")["isWritablePrimary"])
        first.admin.command("createUser", "root", pwd="p", roles=["root"], writeConcern={"w": 2})
        with logged_in(primary, "root") as one, logged_in(secondary, "root") as two:
            wait_until(lambda: two.admin.command("hello")["secondary"])
            for count in range(1, 30):
                reply = one.a.command("insert", "c", documents=[{}])
                assert read_after(two, reply) == count
            assert code_of(read_after, two, reply, ahead=1000) == 72


@pytest.mark.parametrize("mode", ["x509", pytest.param("sendX509", marks=pytest.mark.long)])
def test_sessions_work_at_each_step_of_an_upgrade(tmp_path, authority, mode):
    given = flags(authority, "preferTLS", "--auth", "--clusterAuthMode", mode, *key_flags(tmp_path))
    cluster = ByHand(tmp_path, flags=given, wrapper=checkout_of(RELEASES[LATEST], tmp_path))
    other = Server(cluster.router.arguments, tmp_path / "other")
    other.wrapper, other.program = cluster.router.wrapper, cluster.router.program
    with two_routers(cluster, other) as hosts:
        for server in (*cluster.servers.values(), cluster.router, other):
            use_a_session(hosts, after_restart=True)
            assert server.stop() == 0
            server.wrapper, server.program = (), Server.program
            server.start()
        use_a_session(hosts, after_restart=True)
