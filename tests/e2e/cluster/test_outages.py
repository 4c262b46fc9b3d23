"""An application on real processes notices no outage of a part that it does not need."""

from __future__ import annotations

import signal
import socket

import pytest

from e2e.cluster.outages import OUTAGES, Cluster, another_shard, run_through
from support.forking import start_psdb
from support.releases import LATEST, RELEASES, checkout_of
from support.replication_kit import free_ports
from support.servers import Launched, RawClient, Server
from support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SHORT_CACHE = ("--setParameter", "userCacheInvalidationIntervalSecs=2")
OUTAGE_SECONDS = 5
STREAM_ERROR = "stream", 133, "ResumableChangeStreamError"
"""A change stream needs every shard, on MongoDB too."""


def check(cluster, outage):
    application = run_through(cluster, outage, OUTAGE_SECONDS)
    assert application.errors.keys() <= ({STREAM_ERROR} if outage is another_shard else set())
    assert application.events == application.orders


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("outages"), router_flags=SHORT_CACHE).running() as cluster:
        yield cluster


@pytest.mark.parametrize("outage", OUTAGES)
def test_an_application_runs_through_an_outage(cluster, outage):
    check(cluster, outage)


@pytest.mark.parametrize("old", ["mongod", "mongos"])
def test_routers_and_members_of_different_releases_work_together(old, tmp_path):
    release = checkout_of(RELEASES[LATEST], tmp_path)

    def make(arguments, *more):
        server = Launched(arguments, *more)
        if arguments[0] == old:
            server.wrapper, server.program = release, ("-P", *server.program)
        return server

    with Cluster(tmp_path, make, SHORT_CACHE).running() as cluster:
        for outage in OUTAGES:
            check(cluster, outage)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("ending", ["config server", "signal"])
def test_a_router_can_wait_for_the_catalog_before_it_listens(ending, tmp_path):
    config_port, port = free_ports(2)
    settings, log = tmp_path / "mongos.conf", tmp_path / "router.log"
    settings.write_text(f"sharding: {{configDB: '127.0.0.1:{config_port}', waitForCatalog: true}}")
    arguments = ["mongos", "--config", str(settings), "--port", str(port)]
    router = start_psdb(arguments, log, log, program=Launched.program)
    try:
        wait_until(lambda: "Cannot reach a config server" in log.read_text(), "it has tried")
        assert not is_listening(port)
        if ending == "config server":
            path = tmp_path / "config"
            with Server(["configsvr", "--dbpath", str(path)], path, config_port):
                wait_until(lambda: is_listening(port), "it listens without any shard")
            client = RawClient(("127.0.0.1", port))
            assert client.command({"hello": 1, "$db": "admin"})["msg"] == "isdbgrid"
            client.close()
        router.send_signal(signal.SIGTERM)
        assert router.wait(20) == 0
    finally:
        if router.poll() is None:
            router.kill()
