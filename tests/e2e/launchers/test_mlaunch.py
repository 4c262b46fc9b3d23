"""mtools' `mlaunch`, which finds its servers in the process list in order to restart them."""

from __future__ import annotations

import contextlib
import subprocess
import sys

import psutil
import pytest
from pymongo import MongoClient

from e2e.launchers import run_mlaunch
from e2e.launchers.run_mlaunch import servers_in
from psdb.mongod.link import write_launchers
from support.errors import code_of
from support.replication_kit import consecutive_ports
from support.waiting import wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux", reason="the process name is set only on Linux"),
]


def test_a_secured_cluster(tmp_path):
    pytest.importorskip("mtools")
    directory, port = tmp_path / "cluster", consecutive_ports(3)

    def mlaunch(*arguments):
        command = [sys.executable, run_mlaunch.__file__, *map(str, arguments), "--dir", directory]
        return subprocess.check_output(command, text=True, timeout=240)

    def write(**login):
        with MongoClient("localhost", port, serverSelectionTimeoutMS=90_000, **login) as client:
            client.shop.orders.insert_one({})
            return client.shop.orders.count_documents({})

    try:
        binaries = write_launchers(tmp_path / "bin")[0].parent
        topology = "--sharded", 1, "--replicaset", "--nodes", 1
        mlaunch("init", "--binarypath", binaries, "--port", port, *topology, "--auth")
        assert code_of(write) == 13
        assert write(username="user", password="password") == 1
        rows = [line.split() for line in mlaunch("list").splitlines() if " running " in line]
        started = servers_in(directory)
        assert {int(row[-1]) for row in rows} == {one.pid for one in started}
        assert sorted(one.name() for one in started) == ["mongod", "mongod", "mongos"]

        mlaunch("stop")
        wait_until(lambda: not servers_in(directory), "the servers have stopped", interval=0.1)
        mlaunch("start")
        assert code_of(write) == 13
        assert write(username="user", password="password") == 2
    finally:
        for server in servers_in(directory):
            with contextlib.suppress(psutil.NoSuchProcess):
                server.kill()
