"""Client of the test server (`psdb.testserver`), the process that starts and stops deployments.

Each test process starts one test server on first use. The test server exits when the test process
does, even after a crash, and then kills its servers and removes their data. This module imports no
server code.
"""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import sys
import tempfile
import threading
from subprocess import PIPE, Popen  # bound now, before a test replaces it
from typing import Any, Final

from psdb.launch.environment import server_environment
from psdb_world.platforms import system

_READ_BYTES: Final = 65536
_TEST_SERVER: Final = "psdb.testserver"


class DeploymentError(RuntimeError):
    """A deployment could not be started, or a fault could not be injected."""


class GoneError(DeploymentError):
    """The test server has exited, and its deployments have stopped with it."""


class _TestServer:
    """Handle of the test server process."""

    def __init__(self) -> None:
        self.owner = os.getpid()
        self._path = ""
        # A file rather than a pipe, which would fill up because it is read only after a failure.
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 -- `close` closes it
        self._process = Popen(  # noqa: S603 -- one of PSDB's own modules
            [sys.executable, "-P", "-m", _TEST_SERVER],
            stdin=PIPE,
            stdout=PIPE,
            stderr=self._errors,
            env=server_environment(),
            **system.DETACHED,
        )
        atexit.register(self.close)

    @property
    def is_mine(self) -> bool:
        """Whether the test server is running and was started by this process, not by its parent."""
        return self.owner == os.getpid() and self._process.poll() is None

    def path(self) -> str:
        """Wait until the test server listens, and return the path of its control socket."""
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
        """Stop the test server and its deployments. Does nothing in a fork of the owner."""
        if self.owner == os.getpid():
            if hasattr(os, "fork"):
                # Its stdin stays open while a forked worker has a copy, so a signal is needed too.
                with contextlib.suppress(DeploymentError):
                    self.path()  # by then, the signal has a handler
                self._process.terminate()
            for file in (self._process.stdin, self._process.stdout, self._errors):
                if file is not None:
                    file.close()
            self._process.wait()


_lock = threading.Lock()
_server: _TestServer | None = None


def _begin() -> _TestServer:
    global _server  # noqa: PLW0603 -- one for each process
    if _server is None or not _server.is_mine:
        _server = _TestServer()
    return _server


def begin() -> None:
    """Start the test server in the background, so that it is ready when a test needs it."""
    with _lock:
        _begin()


def path() -> str:
    """Return the control socket of the test server, starting it if necessary."""
    with _lock:
        return _begin().path()


def _result(answer: bytes) -> Any:
    if not answer:
        raise GoneError("PSDB's test server has exited, and its deployments have stopped")
    found = json.loads(answer)
    if "error" in found:
        raise DeploymentError(found["error"])
    return found["result"]


def order(do: str, where: str, **arguments: Any) -> Any:
    """Send a request to the test server and return its result.

    Args:
        do: The name of the request, a key of `psdb.testserver.service.HANDLERS`.
        where: The path of the control socket, as returned by `path`.
        arguments: The arguments of the request.

    Raises:
        DeploymentError: The request failed.
    """
    answer = b""
    with contextlib.suppress(OSError), system.connect_privately(where) as connection:
        connection.sendall(json.dumps({"do": do, **arguments}).encode() + b"\n")
        while data := connection.recv(_READ_BYTES):
            answer += data
    return _result(answer)
