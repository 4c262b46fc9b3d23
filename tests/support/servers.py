"""A `psdb` server process and a raw wire protocol client, for tests that use real sockets."""

from __future__ import annotations

import json
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import bson

from support.forking import PSDB, Process, start_psdb
from support.processes import inspect
from support.server_bugs import LOGS
from support.sources import ROOT

START_SECONDS_MAX = 30
STOP_SECONDS_MAX = 20


class RawClient:
    """A connection that sends commands exactly as given, without a driver's additions."""

    def __init__(self, address: tuple[str, int], timeout_seconds: float = 10) -> None:
        self._socket = socket.create_connection(address, timeout_seconds)

    def command(self, document: dict[str, Any]) -> dict[str, Any]:
        """Send a command (which must include `$db`) and return the reply, even an error."""
        return bson.decode(self.reply_to(document))

    def claim(self) -> None:
        """Identify as an internal client. A cluster without a key file accepts this."""
        version = {"minWireVersion": 0, "maxWireVersion": 25}
        assert self.command({"hello": 1, "internalClient": version, "$db": "admin"})["ok"] == 1

    def send(self, document: dict[str, Any]) -> None:
        """Send a command without reading the reply."""
        body = bson.encode(document)
        header = struct.pack("<iiiiIB", 21 + len(body), 1, 0, 2013, 0, 0)
        self._socket.sendall(header + body)

    def exchange(self, message: bytes) -> dict[str, Any]:
        """Send a raw message and return the decoded reply."""
        self._socket.sendall(message)
        size = struct.unpack("<i", self._read(4))[0]
        return bson.decode(self._read(size - 4)[17:])

    def close(self) -> None:
        self._socket.close()

    def reply_to(self, document: dict[str, Any]) -> bytes:
        """Send a command and return the undecoded body of the reply."""
        self.send(document)
        size = struct.unpack("<i", self._read(4))[0]
        return self._read(size - 4)[17:]

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            more = self._socket.recv(size - len(data))
            assert more, "the server closed the connection"
            data += more
        return data


class Server:
    """A `psdb` process. As a context manager, it is started and stopped.

    Attributes:
        port: The port to listen on. After `start`, the actual port.
        dbpath: The data directory. The log file is next to it.
        tree: The checkout to run. Another checkout uses its own `.venv`.
        program: The interpreter's arguments before those of `psdb`.
        wrapper: A command that runs the interpreter, such as an emulator.
        open_files_max: The limit on open files, or None to inherit it.
    """

    program: tuple[str, ...] = PSDB
    wrapper: tuple[str, ...] = ()
    open_files_max: int | None = None

    def __init__(
        self, arguments: list[str], dbpath: Path, port: int = 0, tree: Path = ROOT
    ) -> None:
        self.arguments = arguments
        self.tree = tree
        self.dbpath = dbpath
        self.port = port
        self.log_path = dbpath.parent / f"{dbpath.name}.log"
        self.process: Process | None = None

    @classmethod
    def up(cls, dbpath: Path, *flags: str, port: int = 0, tree: Path = ROOT) -> Self:
        """Return a server for the default cluster (`psdb up`), not yet started."""
        return cls(["up", "--dbpath", str(dbpath), *flags], dbpath, port, tree)

    @property
    def uri(self) -> str:
        return f"mongodb://127.0.0.1:{self.port}/"

    def start(self) -> None:
        """Start the process and wait until it listens."""
        self.dbpath.parent.mkdir(parents=True, exist_ok=True)
        offset = self.log_path.stat().st_size if self.log_path.exists() else 0
        wrapper = self.wrapper
        if self.open_files_max is not None:
            wrapper = ("sh", "-c", f'ulimit -n {self.open_files_max} && exec "$@"', "sh")
        self.process = start_psdb(
            [*self.arguments, "--port", str(self.port)],
            self.log_path,
            self.log_path,
            tree=self.tree,
            program=self.program,
            wrapper=wrapper,
        )
        LOGS.watch(self.log_path, lambda: self.process.poll() is None)
        self.port = self._wait_for_port(offset)

    def _wait_for_port(self, offset: int) -> int:
        deadline = time.monotonic() + START_SECONDS_MAX
        assert self.process is not None
        while time.monotonic() < deadline:
            text = self.log_path.read_bytes()[offset:].decode(errors="replace")
            for line in text.splitlines():
                if '"Waiting for connections"' in line and line.endswith("}"):
                    return int(json.loads(line)["attr"]["port"])
            if self.process.poll() is not None:
                raise AssertionError(f"psdb ended with {self.process.returncode}:\n{text[-3000:]}")
            time.sleep(0.01)
        raise AssertionError(f"psdb did not listen within {START_SECONDS_MAX} s:\n{text[-3000:]}")

    def kill(self) -> None:
        """Kill the process with SIGKILL, to simulate a crash."""
        assert self.process is not None
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """Shut the process down with SIGTERM and return its exit code."""
        assert self.process is not None
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(STOP_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise AssertionError("psdb did not stop on SIGTERM") from None

    def resident_bytes(self) -> int:
        assert self.process is not None
        return inspect(self.process.pid).memory_info().rss

    def log_text(self) -> str:
        """Return the combined stdout and stderr of all runs."""
        return self.log_path.read_text(encoding="utf-8", errors="replace")

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self.process is not None and self.process.poll() is None:
            self.stop()


class Launched(Server):
    """A server whose first argument is `mongod` or `mongos`, as the launchers start it."""

    program = ("-m", "psdb.mongod")

    def start(self) -> None:
        self.dbpath.mkdir(parents=True, exist_ok=True)  # as for MongoDB, it must exist
        super().start()
