"""Test deployments stop and clean up when their owning process ends, however it ends."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, OperationFailure

from psdb.testing import DeploymentError, ReplicaSet, Standalone, control
from support.processes import needs_process_table, runs
from support.waiting import wait_until

HOLDS = """
import os, sys, time
from psdb.testing import ReplicaSet
running = ReplicaSet(2).start()
if "fork" in sys.argv and not os.fork():
    time.sleep(600)
print(running._running["folder"], flush=True)
time.sleep(600)
"""


def servers_of(folder: Path) -> list[int]:
    """Return the processes whose command line contains a directory."""
    return [
        process.pid
        for process in psutil.process_iter(["cmdline"])
        if str(folder) in " ".join(process.info["cmdline"] or ()) and runs(process.pid)
    ]


@pytest.fixture(params=["alone", "fork"])
def holder(request: pytest.FixtureRequest) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-c", HOLDS, request.param],
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        yield process
        os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.long
@needs_process_table
def test_a_killed_test_run_leaves_nothing(holder: subprocess.Popen[str]) -> None:
    """This holds even if a forked child survives or a member is frozen."""
    assert holder.stdout is not None
    folder = Path(holder.stdout.readline().strip())
    assert folder.is_absolute(), "the child process failed before it printed its directory"
    members = servers_of(folder)
    assert len(members) == 2
    os.kill(members[0], signal.SIGSTOP)
    holder.kill()
    wait_until(lambda: not servers_of(folder), "its servers are gone", seconds=10)
    wait_until(lambda: not folder.parent.exists(), "its data are gone", seconds=10)


@pytest.mark.long
def test_deployments_are_independent_and_removed_on_stop() -> None:
    with Standalone() as one, Standalone() as other:
        folder = Path(one._running["folder"])
        with MongoClient(one.uri) as client, MongoClient(other.uri) as second:
            client.shop.items.insert_one({})
            assert second.shop.items.count_documents({}) == 0
    assert not folder.exists()
    with pytest.raises(DeploymentError, match="Standalone is not running"):
        print(one.uri)


def test_a_standalone_server_is_not_a_replica_set(standalone: Standalone) -> None:
    client = standalone.client()
    assert "setName" not in client.admin.command("hello")
    with pytest.raises(OperationFailure), client.start_session() as session:  # noqa: SIM117
        with session.start_transaction():
            client.shop.items.insert_one({}, session=session)
    with standalone.kill(standalone.members[0]):
        pass
    assert client.admin.command("ping")["ok"] == 1


def test_a_failed_start_is_reported_with_its_log() -> None:
    with pytest.raises(DeploymentError, match=re.compile("rs0-. at .*exited.*nonsense", re.DOTALL)):
        ReplicaSet(parameters={"nonsense": 1}).start()
    with pytest.raises(DeploymentError, match="members must be 1 to 50, not 0"):
        ReplicaSet(0).start()


@pytest.mark.long
def test_a_dead_server_process_is_reported_and_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    # the server process of the other tests keeps running
    monkeypatch.setattr(control, "_server", None)
    with Standalone() as lost:
        os.kill(control._server._process.pid, signal.SIGKILL)
        wait_until(lambda: not servers_of(Path(lost._running["folder"])), "its servers are gone")
        with pytest.raises(DeploymentError, match="test server has exited"):
            lost.reset()
        with Standalone() as other, MongoClient(other.uri) as client:
            assert client.admin.command("ping")["ok"] == 1


def test_a_server_process_startup_error_is_reported(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(control, "_server", None)
    monkeypatch.setenv("PYTHONHOME", str(tmp_path))
    for _ in range(2):
        with pytest.raises(DeploymentError, match="cannot be started:"):
            Standalone().start()


@pytest.mark.long
def test_the_plugin_loads_nothing() -> None:
    """The plugin is loaded in every test run of every project that has PSDB installed."""
    code = """
import sys, pytest
before = set(sys.modules)
import psdb.pytest_plugin
print(*sorted(set(sys.modules) - before))
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == [
        "psdb",
        "psdb.pytest_plugin",
        "psdb.pytest_settings",
        "psdb.terminal",
        "psdb.terminal.errors",
        "psdb.terminal.exit_codes",
        "psdb.testserver",
        "psdb.testserver.selection",
        "psdb_base",
        "psdb_base.gateways",
        "psdb_base.libraries",
        "psdb_base.mongodb_versions",
        "psdb_base.optional",
        "psdb_base.version",
    ]


@pytest.mark.long
def test_a_client_closes_at_once_after_its_deployment_has_stopped() -> None:
    with Standalone() as server:
        client = MongoClient(server.uri, serverSelectionTimeoutMS=600_000)
        client.shop.items.insert_one({})
    with pytest.raises(ConnectionFailure):
        client.shop.items.find_one()
    client.close()
