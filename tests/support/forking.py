"""Fast server starts: `psdb` processes forked from PSDB's fork server.

A new interpreter spends most of a second on imports, and a fork takes milliseconds. Each pytest
process runs one fork server, which kills the remaining servers when pytest exits.

Forks share their parent's imports and hash seed, which can hide a bug. `make test-all` therefore
starts a new interpreter for every server, and so does `PSDB_COLD_START=1`. Programs that use
`support.servers` outside pytest, such as the benchmarks, never fork.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import importlib
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import Any

from psdb_base import optional
from support.slices import WHOLE
from support.sources import ROOT, modules

PSDB = ("-m", "psdb")
_NOT_PRELOADED = (
    "psdb.embedded.async_client",
    "psdb.container",
    "psdb.launch.spawner",
    "psdb.pytest_",
    "psdb_world.platforms.win",
    "psdb_world.script_worker",
)
_fork_server_lock = threading.Lock()


class ForkedProcess:
    """The subset of `subprocess.Popen` that tests use, for a child of the fork server."""

    def __init__(self, arguments: list[str]) -> None:
        self.args = arguments
        self.pid = 0
        self.returncode: int | None = None
        self.started = threading.Event()
        self.exited = threading.Event()

    def poll(self) -> int | None:
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if not self.exited.wait(timeout):
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Process = subprocess.Popen[bytes] | ForkedProcess


class _ForkServerClient:
    """A blocking client of the fork server. `ForkServer` itself needs an event loop."""

    def __init__(self) -> None:
        self._socket, inner = socket.socketpair()
        with inner:
            self._process = subprocess.Popen(
                [sys.executable, "-m", __name__, str(inner.fileno())],
                stdin=subprocess.DEVNULL,
                pass_fds=[inner.fileno()],
                cwd=ROOT / "tests",
            )
        self._names = map(str, itertools.count())
        self._children: dict[str, ForkedProcess] = {}
        threading.Thread(target=self._read_events, name="fork server", daemon=True).start()
        atexit.register(self._close)

    def spawn(self, arguments: list[str], stdout: Path, stderr: Path) -> ForkedProcess:
        name = next(self._names)
        child = self._children[name] = ForkedProcess(arguments)
        request = {
            "name": name,
            "arguments": arguments,
            "log": str(stderr),
            "stdout": str(stdout),
            "environment": dict(os.environ),
        }
        self._socket.sendall(json.dumps(request).encode() + b"\n")
        while not child.started.wait(0.1):
            assert self._process.poll() is None, "the fork server has exited"
        return child

    def _read_events(self) -> None:
        for line in self._socket.makefile("rb"):
            event = json.loads(line)
            if "pid" in event:
                child = self._children[event["name"]]
                child.pid = event["pid"]
                child.started.set()
            else:
                child = self._children.pop(event["name"])
                child.returncode = event["code"]
                child.exited.set()
        for child in list(self._children.values()):  # the fork server is gone; never wait for it
            if child.pid:
                child.kill()
            child.returncode = -signal.SIGKILL
            child.exited.set()

    def _close(self) -> None:
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
        self._process.wait()


_fork_server = functools.cache(_ForkServerClient)


def _inherited_settings() -> tuple[dict[str, str], set[int]]:
    """Return what a fork takes from the fork server: interpreter settings and CPU affinity."""
    variables = {name: value for name, value in os.environ.items() if name.startswith("PYTHON")}
    return variables, os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()


_INITIAL_SETTINGS = _inherited_settings()


def _can_fork() -> bool:
    if sys.platform == "darwin":  # each fork would execute a new interpreter anyway
        return False
    if WHOLE or "PSDB_COLD_START" in os.environ or "PYTEST_VERSION" not in os.environ:
        return False
    return _inherited_settings() == _INITIAL_SETTINGS


def start_psdb(
    arguments: list[str],
    stdout: Path,
    stderr: Path,
    *,
    tree: Path = ROOT,
    program: tuple[str, ...] = PSDB,
    wrapper: tuple[str, ...] = (),
) -> Process:
    """Start `psdb` and append its output to files. The process is forked when that is possible.

    Args:
        arguments: The arguments of `psdb`.
        stdout: The file for standard output.
        stderr: The file for standard error, which may be the same file.
        tree: The checkout to run. Another checkout uses its own `.venv`.
        program: The interpreter's arguments before those of `psdb`.
        wrapper: A command that runs the interpreter, for example under a resource limit.

    """
    if _can_fork() and (tree, program, wrapper) == (ROOT, PSDB, ()):
        for path in (stdout, stderr):
            path.touch()
        with _fork_server_lock:
            return _fork_server().spawn(arguments, stdout, stderr)
    python = sys.executable if tree == ROOT else str(tree / ".venv/bin/python")
    with stdout.open("ab") as output, stderr.open("ab") as errors:
        return subprocess.Popen(
            [*wrapper, python, *program, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
            cwd=tree,
            env=os.environ | {"PYTHONUNBUFFERED": "1"},
        )


def run_psdb(*arguments: str, timeout: float = 60) -> subprocess.CompletedProcess[str]:
    """Run a `psdb` command without input, and return its exit code and output."""
    with tempfile.TemporaryDirectory() as directory:
        stdout, stderr = Path(directory, "stdout"), Path(directory, "stderr")
        process = start_psdb(list(arguments), stdout, stderr)
        try:
            code = process.wait(timeout)
        finally:
            process.kill()
        return subprocess.CompletedProcess(
            arguments, code, stdout.read_text(encoding="utf-8"), stderr.read_text(encoding="utf-8")
        )


def _serve(descriptor: int) -> None:
    """Run the fork server on an inherited socket."""
    from psdb.cli import main
    from psdb.launch.fork_server import ForkLoop
    from psdb_world import collector
    from psdb_world.installation import keeping_code

    class TestForkLoop(ForkLoop):
        def set_up_child(self, request: dict[str, Any]) -> None:
            super().set_up_child(request)
            output = os.open(request["stdout"], os.O_WRONLY | os.O_APPEND)
            os.dup2(output, 1)
            os.close(output)
            os.environ.clear()
            os.environ.update(request["environment"])

    def main_then_flush(arguments: list[str]) -> int:
        try:
            return main(arguments)
        finally:
            sys.stdout.flush()  # the child leaves through os._exit

    os.chdir(ROOT)
    sys.stdout.reconfigure(line_buffering=True)
    with keeping_code(), collector.paused():
        for module in modules():  # includes the modules that servers import on first use
            if not module.startswith(_NOT_PRELOADED) and not module.endswith("__main__"):
                try:
                    importlib.import_module(module)
                except ModuleNotFoundError as error:
                    if error.name not in (*optional.PACKAGES, "pyarrow"):
                        raise
    scratch = Path(tempfile.mkdtemp(prefix="psdb-"))  # with one, the children die with the parent
    TestForkLoop(socket.socket(fileno=descriptor), os.dup(0), main_then_flush, scratch).run([])


if __name__ == "__main__":
    _serve(int(sys.argv[1]))
