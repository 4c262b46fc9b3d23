"""Child processes ignore the working directory, and find the packages that their parent found."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import sysconfig
import threading
from contextlib import ExitStack, contextmanager
from urllib.request import urlopen

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb_store.files.inventory import LOCK_NAME
from psdb_world import javascript
from psdb_world.real import RealDisk
from support.processes import runs
from support.replication_kit import free_ports
from support.sources import ROOT
from support.waiting import wait_until


@contextmanager
def running(*command, until, **options):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            assert any(until in line for line in process.stdout)
            yield
        finally:
            process.terminate()
            process.communicate()


@pytest.mark.long
@pytest.mark.parametrize("cold_start", ["", pytest.param("1", marks=pytest.mark.long)])
def test_a_module_in_the_working_directory_is_not_imported(tmp_path, cold_start):
    (tmp_path / "secrets.py").write_text("open('imported', 'w')")
    port, dashboard = free_ports(2)
    command = [
        sys.executable,
        "-P",
        "-m",
        "psdb",
        "up",
        f"--port={port}",
        f"--dashboard={dashboard}",
    ]
    command += ["--replset=rs"] * bool(cold_start)
    environment = os.environ | {"PSDB_COLD_START": cold_start}
    with running(*command, until=f":{dashboard}", cwd=tmp_path, env=environment):
        assert urlopen(f"http://127.0.0.1:{dashboard}/").status == 200
    assert not (tmp_path / "imported").exists()


@pytest.mark.long
def test_scripts_run_when_the_packages_are_in_pythonpath(tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "bare"], check=True)
    sources = [ROOT / name for name in (".", "router", "shardsvr", "configsvr", "lib")]
    path = os.pathsep.join(map(str, [*sources, sysconfig.get_path("purelib")]))
    (port,) = free_ports(1)
    command = [tmp_path / "bare/bin/python", "-m", "psdb", "up", f"--port={port}"]
    with (
        running(*command, until="PSDB is ready", cwd=tmp_path, env={"PYTHONPATH": path}),
        MongoClient("127.0.0.1", port) as client,
    ):
        client.app.c.insert_many([{"a": 1}, {"a": 2}])
        assert [row["a"] for row in client.app.c.find({"$where": "this.a == 1"})] == [1]


def test_a_script_worker_that_cannot_start_gives_its_reason(tmp_path, monkeypatch):
    (tmp_path / "worker.py").write_text("import a_missing_engine")
    monkeypatch.setattr(javascript, "_PROGRAM", str(tmp_path / "worker.py"))
    slot = javascript.Slot(0)
    with pytest.raises(javascript.ScriptError, match="No module named 'a_missing_engine'"):
        slot.call(1, "", 10, 2**26)
    slot.stop(1)


@pytest.mark.long
def test_processes_that_ignore_sigchld_open_one_directory_at_once(tmp_path):
    """They cannot read the exit code of a server that has lost the race for the directory."""
    program = (
        "import signal, sys, psdb; signal.signal(signal.SIGCHLD, signal.SIG_IGN);"
        "print(flush=True); input(); psdb.open(sys.argv[1]).app.c.insert_one({})"
    )
    command = [sys.executable, "-c", program, tmp_path / "db"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with ExitStack() as stack:
        processes = [stack.enter_context(subprocess.Popen(command, **pipes)) for _ in range(4)]
        for process in processes:
            process.stdout.readline()
        for process in processes:
            process.stdin.write(b"\n")
        assert [process.wait(100) for process in processes] == [0] * 4


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can reserve a port")
def test_the_port_of_a_stopped_member_stays_reserved(tmp_path):
    """Otherwise the kernel could give it to any outgoing connection before the member listens."""
    with Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "2") as cluster:
        address, member = next(iter(cluster.pids().items()))
        os.kill(cluster.process.pid, signal.SIGSTOP)  # so that it does not restart the member
        try:
            os.kill(member, signal.SIGKILL)
            wait_until(lambda: not runs(member), "the member has ended")
            with socket.socket() as other, pytest.raises(OSError, match="in use"):
                other.bind(("127.0.0.1", int(address.rpartition(":")[2])))
        finally:
            os.kill(cluster.process.pid, signal.SIGCONT)


@pytest.mark.long
def test_a_new_supervisor_waits_for_the_servers_of_a_killed_one(tmp_path):
    cluster = Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "1")
    with cluster:
        cluster.client().app.c.insert_one({"_id": 1})
    # The lock stands for a server that has closed its port, and is writing its last checkpoint.
    release = RealDisk().lock(str(tmp_path / "data/rs0-0" / LOCK_NAME))
    timer = threading.Timer(1.5, release)
    timer.start()
    with cluster:
        assert not timer.is_alive()
        assert cluster.client().app.c.find_one() == {"_id": 1}
