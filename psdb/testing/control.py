"""The way to the process that holds up the servers (`psdb.testserver`).

There is one for each process that uses servers, started with the first. It ends with this process,
however that ends, and takes servers and data along. Nothing of the server is imported here.
"""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
from typing import Any, Final

_KEPT: Final = frozenset(
    {
        "PYTHONDONTWRITEBYTECODE",
        "PYTHONHOME",
        "PYTHONNOUSERSITE",
        "PYTHONPATH",
        "PYTHONPYCACHEPREFIX",
        "PYTHONUSERBASE",
    }
)
"""What the servers' Python is told of this one; the rest (-O, -W error) is the tests'."""
_ANSWER_BYTES: Final = 65536


class DeploymentError(RuntimeError):
    """A server cannot be started, or a fault not be ordered; the message says why."""


class GoneError(DeploymentError):
    """The process that held up the servers has ended, and they with it."""


def _environment() -> dict[str, str]:
    """Return this process's environment without what concerns the tests only."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("COV_CORE_", "COVERAGE_PROCESS_"))
        and (name in _KEPT or not name.startswith("PYTHON"))
    }


class _TestServer:
    """The process that this one has started."""

    def __init__(self) -> None:
        self.owner = os.getpid()
        if sys.platform == "win32":
            raise DeploymentError(
                "PSDB's servers run on Linux and macOS; on Windows run the tests in WSL, or name "
                "a server that runs elsewhere (pytest --psdb-uri)"
            )
        self._path = ""
        # A pipe that nobody reads would fill up.
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 -- `close` closes it
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", "psdb.testserver"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            env=_environment(),
            start_new_session=True,
        )
        atexit.register(self.close)

    @property
    def is_mine(self) -> bool:
        """Whether this process has started it, and it runs."""
        return self.owner == os.getpid() and self._process.poll() is None

    def path(self) -> str:
        """Return where it takes orders; wait until it does."""
        if not self._path:
            assert self._process.stdout is not None
            self._path = self._process.stdout.readline().decode().strip()
        if not self._path:
            self._process.wait()
            self._errors.seek(0)
            text = self._errors.read().decode(errors="replace").strip()
            raise DeploymentError(f"PSDB's servers cannot be started:\n{text}")
        return self._path

    def close(self) -> None:
        """End it, and all servers; a fork of the process that owns it leaves it alone."""
        if self.owner == os.getpid():
            for file in (self._process.stdin, self._process.stdout, self._errors):
                if file is not None:
                    file.close()
            self._process.wait()


_lock = threading.Lock()
_server: _TestServer | None = None


def _begin() -> _TestServer:
    global _server  # noqa: PLW0603 -- one for the process
    if _server is None or not _server.is_mine:
        _server = _TestServer()
    return _server


def begin() -> None:
    """Start the test server and do not wait for it: somebody will need it soon."""
    with _lock:
        _begin()


def path() -> str:
    """Return where orders are taken; start the test server when there is none."""
    with _lock:
        return _begin().path()


def _result(answer: bytes) -> Any:
    if not answer:
        raise GoneError("the process that held up PSDB's servers has ended, and they with it")
    found = json.loads(answer)
    if "error" in found:
        raise DeploymentError(found["error"])
    return found["result"]


def order(do: str, where: str, **arguments: Any) -> Any:
    """Give an order and wait for what comes of it.

    Args:
        do: One of `psdb.testserver.service.ORDERS`.
        where: The test server's socket, as `path` gave it.
        arguments: The order's own.

    """
    answer = b""
    with socket.socket(socket.AF_UNIX) as connection, contextlib.suppress(OSError):
        connection.connect(where)
        connection.sendall(json.dumps({"do": do, **arguments}).encode() + b"\n")
        while data := connection.recv(_ANSWER_BYTES):
            answer += data
    return _result(answer)
