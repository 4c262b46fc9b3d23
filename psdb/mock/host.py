"""The handle of the process that runs the deployments; see `psdb.testserver.mock_host`.

A test may replace anything: `json`, `subprocess`, the environment, or with pyfakefs all of `os`.
The host therefore starts when this module is imported, and afterward only three system calls reach
it. They are kept in attributes, because pyfakefs also replaces the names that modules import.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
from contextlib import suppress
from subprocess import Popen
from typing import Final

import psdb
from psdb.launch.environment import server_environment
from psdb.testserver import mock_host
from psdb_world.platforms import system

_READY: Final = re.compile(rf"^{mock_host.READY} (\d+) (\w+)\s*$", re.MULTILINE)
_OUTPUT_BYTES: Final = 65536


class _Process(Popen[bytes]):
    def __del__(self) -> None:
        """Do not warn that the process still runs. It exits after this one."""


class Host:
    """A host, which serves this process and its forks.

    The descriptors are never closed, so that the host outlasts every `atexit` handler and thread.
    """

    def __init__(self) -> None:
        self._read, self._read_at, self._write = os.read, system.read_at, os.write
        self._urandom = os.urandom
        self._address: tuple[int, str] | None = None
        read_end, self._stdin = os.pipe()
        self._stdout, write_end = os.pipe()
        # Files close at once. gevent's `os.close` waits for its loop, which `address` blocks.
        with (
            os.fdopen(read_end, "rb") as stdin,
            os.fdopen(write_end, "wb") as stdout,
            tempfile.TemporaryFile("a+b") as stderr,
        ):
            self._stderr = os.dup(stderr.fileno())
            self.process = _Process(
                [sys.executable, "-P", "-m", mock_host.__name__],
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                env=server_environment(),
                **system.DETACHED,
            )

    def address(self) -> tuple[int, str]:
        """Wait until the host listens, and return its port and its secret."""
        if self._address is None:
            while self._read(self._stdout, _OUTPUT_BYTES):
                pass
            output = self._read_at(self._stderr, _OUTPUT_BYTES, 0).decode(errors="replace")
            if (found := _READY.search(output)) is None:
                message = f"PSDB's servers cannot be started:\n{output.strip()}"
                raise psdb.testing.DeploymentError(message)
            self._address = int(found[1]), found[2]
        return self._address

    def new_name(self) -> str:
        return self._urandom(12).hex()

    def remove(self, name: str) -> None:
        """Remove a deployment. A finalizer may call this, since it takes no lock."""
        with suppress(OSError):
            self._write(self._stdin, f"{name}\n".encode())

    def has_exited(self) -> bool:
        try:
            self._write(self._stdin, b"\n")
        except OSError:
            return True
        return False


_current = Host()


def current() -> Host:
    """Return the host, or a new one if it has been killed."""
    global _current  # noqa: PLW0603 -- one for each process
    _current.address()
    if _current.has_exited():
        _current = Host()
    return _current
