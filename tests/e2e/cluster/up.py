"""A test harness that starts a multi-process `psdb up` and injects faults into it."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import sys
import time
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from pymongo import MongoClient
from pymongo.errors import PyMongoError
from pymongo.uri_parser import parse_uri

from support.forking import PSDB, Process, start_psdb
from support.processes import inspect, runs
from support.server_bugs import LOGS
from support.sources import ROOT
from support.waiting import wait_until

READY_SECONDS_MAX = 60
_STARTED = re.compile(rb'"PSDB starting".*"pid":(\d+)')
Client = MongoClient[dict[str, Any]]


class Cluster:
    """A running `psdb up`.

    Attributes:
        uri: The connection string that it prints when ready.
        ready_seconds: The startup time.
        program: The program that Python runs.
    """

    program: tuple[str, ...] = PSDB

    def __init__(self, dbpath: Path, *flags: str, port: int = 0, checkout: Path = ROOT) -> None:
        self.checkout = checkout
        self.python = sys.executable if checkout == ROOT else str(checkout / ".venv/bin/python")
        self.dbpath = dbpath
        self._arguments = ["up", "--dbpath", str(dbpath), "--port", str(port), *flags]
        self.process: Process | None = None
        self._output = dbpath.parent / f"{dbpath.name}.out"
        self._errors = dbpath.parent / f"{dbpath.name}.err"
        self.uri = ""
        self.ready_seconds = 0.0
        self._clients: list[Client] = []

    def start(self) -> None:
        """Start the cluster and wait for its connection string."""
        self.dbpath.parent.mkdir(parents=True, exist_ok=True)
        began = time.monotonic()
        self._output.write_bytes(b"")
        self.process = start_psdb(
            self._arguments, self._output, self._errors, tree=self.checkout, program=self.program
        )
        for files in (self.dbpath / "*.log", self._errors):
            LOGS.watch(files, lambda: self.process.poll() is None)
        self.uri = self._read_line("PSDB is ready: ")
        self.ready_seconds = time.monotonic() - began

    @property
    def port(self) -> int:
        """The port of the first router or member."""
        return parse_uri(self.uri)["nodelist"][0][1]

    def _read_line(self, prefix: str) -> str:
        """Wait for a line of output that starts with `prefix`, and return the rest of it."""

        def printed() -> re.Match[str] | None:
            assert self.process.poll() is None, self.output() + self.errors()
            return re.search(f"^{prefix}(.*)\n", self.output(), re.MULTILINE)

        try:
            return wait_until(printed, f"psdb prints {prefix!r}", seconds=READY_SECONDS_MAX)[1]
        except AssertionError:
            self.process.kill()
            raise

    def read_shared_uri(self) -> str:
        """Return the connection string of the port that all routers share."""
        return self._read_line("All routers behind one port: ")

    def output(self) -> str:
        """Return the standard output since the last start."""
        return self._output.read_text(encoding="utf-8")

    def errors(self) -> str:
        return self._errors.read_text(encoding="utf-8")

    def stop(self) -> int:
        """Stop the cluster as Ctrl-C does, and return the exit code."""
        assert self.process is not None
        for client in self._clients:
            client.close()
        self._clients = []
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
        return self.process.wait(60)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for pid in list(self.pids().values()):
            signal_process(pid, signal.SIGCONT)
        self.stop()

    # -- its processes --------------------------------------------------------------------------

    def processes(self) -> list[dict[str, Any]]:
        """Return the rows of `cluster.json`."""
        text = (self.dbpath / "cluster.json").read_text(encoding="utf-8")
        rows: list[dict[str, Any]] = json.loads(text)["processes"]
        return rows

    def addresses(self, replica_set: str) -> list[str]:
        """Return the members of a set."""
        return [
            f"127.0.0.1:{row['port']}"
            for row in self.processes()
            if row["replica_set"] == replica_set
        ]

    def pids(self) -> dict[str, int]:
        """Return the process ids of the children that run, by address."""
        found = {}
        for row in self.processes() if (self.dbpath / "cluster.json").exists() else ():
            log = self.dbpath / f"{row['name']}.log"
            starts = _STARTED.findall(log.read_bytes()) if log.is_file() else []
            if starts and runs(pid := int(starts[-1])):
                found[f"127.0.0.1:{row['port']}"] = pid
        return found

    def tree(self) -> list[int]:
        """Return the process ids of the supervisor and all its descendants."""
        assert self.process is not None
        descendants = inspect(self.process.pid).children(recursive=True)
        return [self.process.pid, *(process.pid for process in descendants)]

    def memory_bytes(self) -> int:
        """Return the memory of all processes, counting shared pages once (PSS). It needs Linux."""
        return sum(inspect(pid).memory_full_info().pss for pid in self.tree())

    def signal(self, address: str, number: signal.Signals) -> None:
        """Send a signal to the process that listens at an address."""
        signal_process(self.pids()[address], number)

    # -- clients --------------------------------------------------------------------------------

    def client(self, **options: Any) -> Client:
        """Connect as an application does; closed with the cluster."""
        client: Client = MongoClient(self.uri, **options)
        self._clients.append(client)
        return client

    def direct(self, address: str) -> Client:
        """Connect to one process."""
        client: Client = MongoClient(
            f"mongodb://{address}/", directConnection=True, serverSelectionTimeoutMS=5000
        )
        self._clients.append(client)
        return client

    def primary(self, addresses: list[str]) -> str | None:
        """Return the member of a set that reports itself as primary."""
        for address in addresses:
            with MongoClient(
                f"mongodb://{address}/",
                directConnection=True,
                serverSelectionTimeoutMS=500,
                socketTimeoutMS=500,
            ) as client:
                try:
                    if client.admin.command("hello")["isWritablePrimary"]:
                        return address
                except PyMongoError:
                    continue
        return None

    def wait_for_primary(self, addresses: list[str]) -> str:
        return wait_until(lambda: self.primary(addresses), f"one of {addresses} is primary")

    def all_serve(self, addresses: list[str]) -> bool:
        """Return whether a set has a primary and all others are secondaries."""
        states = []
        for address in addresses:
            with MongoClient(
                f"mongodb://{address}/",
                directConnection=True,
                serverSelectionTimeoutMS=500,
                socketTimeoutMS=500,
            ) as client:
                hello = client.admin.command("hello")
            states.append((hello["isWritablePrimary"], hello.get("secondary", False)))
        return sorted(states) == [(False, True)] * (len(addresses) - 1) + [(True, False)]

    def same_data(self, addresses: list[str], database: str) -> bool:
        """Return whether all members of a set hold the same documents."""
        digests = [self.direct(address)[database].command("dbHash")["md5"] for address in addresses]
        return len(set(digests)) == 1


def signal_process(pid: int, number: signal.Signals) -> None:
    """Send a signal; a process that is gone is no error."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
