"""`--fork`, the image's initialization and the test server wait while a server makes progress."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from psdb.container import initdb
from psdb.launch import activity
from psdb.launch.options.parsing import parse
from psdb.launch.ports import Ports
from psdb.testserver import deployment
from psdb.testserver.control_service import DeploymentError
from psdb.testserver.deployment import Deployment, Spec

LIMIT_SECONDS = 1.5
# A stand-in for a server whose startup or shutdown takes longer than the limit.
WORK = f"""
import json, signal, sys, time
def work(log, has_progress):
    for _ in range(25 if has_progress else 600):
        time.sleep(0.1)
        print('{{"id":%d}}' % ({activity.LINE_ID} if has_progress else 1), file=log, flush=True)
"""
with_and_without_progress = pytest.mark.parametrize("has_progress", [True, False])


@pytest.mark.long
@with_and_without_progress
def test_fork(tmp_path, has_progress):
    program = f"""{WORK}
from psdb.launch.options.parsing import parse
from psdb.launch import daemon
daemon.START_SECONDS_MAX = {LIMIT_SECONDS}
with daemon.managed(parse(["up", "--fork", "--logpath", sys.argv[1]])) as report_ready:
    work(open(sys.argv[1], "a"), {has_progress})
    report_ready()
"""
    command = [sys.executable, "-c", program, tmp_path / "log"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert done.returncode == (0 if has_progress else 1)
    assert ("makes no progress" in done.stderr) != has_progress


@pytest.mark.sweep("False")
@with_and_without_progress
def test_the_initialization_of_a_volume(tmp_path, monkeypatch, capsys, has_progress):
    program = f"""{WORK}
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
work(sys.stdout, {has_progress})
print("PSDB is ready: mongodb://127.0.0.1:1", flush=True)
signal.sigwait([signal.SIGTERM])
work(sys.stdout, True)
"""
    start = subprocess.Popen
    monkeypatch.setattr(
        subprocess, "Popen", lambda _, **options: start([sys.executable, "-c", program], **options)
    )
    monkeypatch.setattr(initdb, "SECONDS_MAX", LIMIT_SECONDS)
    line = ["up", "--dbpath", str(tmp_path)]
    assert initdb.initialize(line, parse(line), None, []) == (0 if has_progress else 1)
    assert ("makes no progress" in capsys.readouterr().err) != has_progress


class SlowLauncher:
    """Starts processes that work for a while before they stop."""

    def __init__(self, has_progress):
        self.has_progress = has_progress

    async def spawn(self, _name, _arguments, log: Path):
        program = f"{WORK}\nwork(open(sys.argv[1], 'a'), {self.has_progress})"
        self.child = await asyncio.create_subprocess_exec(sys.executable, "-c", program, log)
        self.child.resume = self.child.terminate = lambda: None
        return self.child


@pytest.mark.long
@with_and_without_progress
@pytest.mark.parametrize("phase", ["startup", "shutdown"])
def test_the_test_server(tmp_path, monkeypatch, has_progress, phase):
    monkeypatch.setattr(deployment, "START_SECONDS_MAX", LIMIT_SECONDS)
    monkeypatch.setattr(deployment, "STOP_SECONDS_MAX", LIMIT_SECONDS)
    launcher = SlowLauncher(has_progress)

    async def is_ready(_address):
        return phase == "shutdown" or launcher.child.returncode == 0

    async def run():
        server = Deployment(Spec("standalone"), tmp_path / "one", launcher, Ports())
        monkeypatch.setattr(server, "_is_ready", is_ready)
        try:
            await server.start()
            await server.shut_down(*server.processes)
        except DeploymentError as error:
            assert "timed out" in str(error)  # noqa: PT017
        finally:
            await server.stop()

    asyncio.run(run())
    assert (launcher.child.returncode == 0) == has_progress
