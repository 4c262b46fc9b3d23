"""The dates and usages of servers' certificates, and sessions in each `clusterAuthMode`."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import UTC, datetime

import pytest
from pymongo import MongoClient

from e2e.recovery.test_cluster_recovery import ByHand
from integration.access.test_direct_shards import initiate, key_flags
from integration.access.test_tls import answers, client, flags
from support.certificates import Authority
from support.errors import code_of
from support.servers import Server
from support.waiting import wait_until

pytestmark = pytest.mark.workload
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
    given += ["--setParameter", "tlsWithholdClientCertificate=true"]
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


@pytest.mark.parametrize(
    "modes",
    [
        ("x509", "x509"),
        ("sendX509", "x509"),
        ("sendKeyFile", "sendX509"),
        ("keyFile", "sendKeyFile"),
    ],
)
def test_a_session_moves_between_routers(tmp_path, authority, modes):
    """The second router is a step ahead in a change of mode. With `x509`, there is no key file."""
    first, second = (
        flags(authority, "preferTLS", "--auth", "--clusterAuthMode", mode)
        + ([] if mode == "x509" else key_flags(tmp_path))
        for mode in modes
    )
    cluster = ByHand(tmp_path, flags=first)
    other = Server(["router", "--configdb", cluster.host("config"), *second], tmp_path / "other")
    with cluster.running(), other, ExitStack() as stack:
        for name in cluster.servers:
            initiate(cluster, name)
        hosts = [f"127.0.0.1:{router.port}" for router in (cluster.router, other)]
        root = stack.enter_context(
            MongoClient(hosts, username="root", password="p", localThresholdMS=60_000)
        )
        for name in "ab":
            root.admin.command("addShard", cluster.host(name))
            root.admin.command("enableSharding", name, primaryShard=name)
            root[name].c.insert_one({})
        with root.start_session() as session:
            for name in "ab" * 15:
                root.a.c.insert_one({}, session=session)
                assert root.b.c.find_one(session=session)
                with session.start_transaction():
                    root[name].c.insert_one({}, session=session)
