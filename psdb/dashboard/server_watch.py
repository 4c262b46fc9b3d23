"""One server, looked at every second on a thread of its own: a server that hangs holds up no other.

What it did since the last look follows from the counters of `serverStatus`; slow operations are in
its log. The dashboard's own commands count as nothing.
"""

from __future__ import annotations

import json
import threading
import time
from collections import Counter, deque
from typing import Any, Final

from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError
from pymongo.monitoring import (
    CommandFailedEvent,
    CommandListener,
    CommandStartedEvent,
    CommandSucceededEvent,
)

from psdb_base.errors import Code
from psdb_base.values import Document

APP_NAME: Final = "psdb dashboard"
LOOK_SECONDS: Final = 1.0
SLOW_KEPT: Final = 200
_ANSWER_MS: Final = 1500
_STATUS_MS: Final = 10_000
_LOG_EVERY: Final = 5
"""An idle server's log is read each fifth time only: it is the dearest part."""
KINDS: Final = ("insert", "query", "update", "delete", "getmore")
_MONITORING: Final = frozenset(
    {
        "buildInfo",
        "currentOp",
        "endSessions",
        "getLog",
        "getShardMap",
        "hello",
        "isMaster",
        "ismaster",
        "ping",
        "replSetGetStatus",
        "replSetHeartbeat",
        "replSetUpdatePosition",
        "saslContinue",
        "saslStart",
        "serverStatus",
    }
)
_COUNTED: Final = _MONITORING | {
    "aggregate",
    "bulkWrite",
    "delete",
    "find",
    "getMore",
    "insert",
    "update",
}
_SLOW: Final = '"id":51803,'


class OwnReads(CommandListener):
    """Counts what the dashboard reads to know the cluster, which is no load of users."""

    def __init__(self) -> None:
        self._counts: dict[str, Counter[str]] = {}

    def of(self, address: str) -> dict[str, int]:
        """Return what was read through a server, in the words of its counters."""
        return dict(self._counts.get(address, {}))

    def started(self, event: CommandStartedEvent) -> None:
        """Wait for the end, which tells how long it took."""

    def succeeded(self, event: CommandSucceededEvent | CommandFailedEvent) -> None:
        """Count a read."""
        if event.command_name in ("find", "getMore"):
            host, port = event.connection_id
            counts = self._counts.setdefault(f"{host}:{port}", Counter())
            counts.update(
                {
                    "query" if event.command_name == "find" else "getmore": 1,
                    "reads": 1,
                    "readMicros": event.duration_micros,
                }
            )

    def failed(self, event: CommandFailedEvent) -> None:
        """Count it all the same."""
        self.succeeded(event)


class ServerWatch:
    """What one server says of itself.

    Attributes:
        address: Where it is asked.
        state: Its row on the page: role, uptime, memory, connections, or the reason why not.
        hello: Its last `hello`, {} before the first.
        name: What it calls itself, which may be another name for the same address.
        rates: Operations a second by kind, and microseconds and number of reads and writes.
        slow: Its slow operations, the latest last.
        operations: What runs there; None where nobody wants to know.
        locked: Whether it asks for a login.
        looked: Set once it has answered, or has not.
        answered: When it last did.

    """

    def __init__(self, address: str, login: Document, own: OwnReads) -> None:
        self.address = address
        self.state: Document = {"address": address, "role": "CONNECTING"}
        self.hello: Document = {}
        self.name = address
        self.rates: dict[str, float] = {}
        self.slow: deque[Document] = deque(maxlen=SLOW_KEPT)
        self.operations: list[Document] | None = None
        self.locked = False
        self.looked = threading.Event()
        self.answered = time.monotonic()
        self._login = login
        self._own = own
        self._seen: tuple[float, dict[str, float]] | None = None
        self._uptime = 0
        self._last_line = ""
        self._looks = 0
        self._stopping = threading.Event()
        threading.Thread(target=self._run, name=f"watch {address}", daemon=True).start()

    def stop(self) -> None:
        """Look no more."""
        self._stopping.set()

    def _run(self) -> None:
        client: MongoClient[Document] = MongoClient(
            f"mongodb://{self.address}/",
            directConnection=True,
            appname=APP_NAME,
            serverSelectionTimeoutMS=_ANSWER_MS,
            connectTimeoutMS=_ANSWER_MS,
            socketTimeoutMS=_STATUS_MS,
            heartbeatFrequencyMS=_STATUS_MS,
            maxPoolSize=2,
            serverMonitoringMode="poll",
            **self._login,
        )
        with client:
            while not self._stopping.is_set():
                began = time.monotonic()
                try:
                    self._look(client)
                except PyMongoError as error:
                    self._failed(error)
                self.looked.set()
                self._stopping.wait(max(0.1, LOOK_SECONDS - (time.monotonic() - began)))

    def _failed(self, error: PyMongoError) -> None:
        if isinstance(error, OperationFailure) and error.code in _NOT_ALLOWED:
            self.locked = True
            self.answered = time.monotonic()
            self.state = {**self.state, "role": role_of(self.hello)}
            return
        reason = str(error).split(", Timeout:", 1)[0].split(" (configured", 1)[0]
        self.state = {"address": self.address, "role": "DOWN", "reason": reason}
        self.rates, self._seen, self.operations = {}, None, self.operations and []

    def _look(self, client: MongoClient[Document]) -> None:
        hello = client.admin.command("hello")
        self.hello = hello
        status = client.admin.command("serverStatus")
        now = time.monotonic()
        self.locked = False
        self.name = status["host"]
        self.state = {
            "address": self.address,
            "role": role_of(hello),
            "uptimeSeconds": int(status["uptime"]),
            "memoryMB": int(status["mem"].get("resident", 0)),
            "connections": int(status["connections"]["current"]),
        }
        counts = counts_of(status)
        uptime = status["uptimeMillis"]
        for name, count in self._own.of(self.address).items():
            counts[name] -= count
        busy = True
        if self._seen is not None:
            then, before = self._seen
            if uptime < self._uptime:  # it has begun anew
                before = dict.fromkeys(counts, 0.0)
            self.rates = rates_of(before, counts, now - then)
            busy = any(before[name] != counts[name] for name in _TIMES)
        self._seen, self._uptime = (now, counts), uptime
        self._looks += 1
        if busy or self._looks % _LOG_EVERY == 0:
            self._read_log(client)
        if self.operations is not None:
            rows = client.admin.command("currentOp")["inprog"]
            self.operations = [shown(row, self.address) for row in rows if is_shown(row)]
        self.answered = now

    def _read_log(self, client: MongoClient[Document]) -> None:
        lines = client.admin.command("getLog", "global")["log"]
        found = []
        for line in reversed(lines):
            if line == self._last_line:
                break
            if _SLOW in line:
                found.append(line)
        if lines:
            self._last_line = lines[-1]
        rows = [slow_row(json.loads(line), self.address) for line in reversed(found)]
        self.slow.extend(row for row in rows if is_users(row["command"]))


_NOT_ALLOWED: Final = (Code.UNAUTHORIZED, Code.AUTHENTICATION_FAILED)
_TIMES: Final = ("readMicros", "writeMicros")


def role_of(hello: Document) -> str:
    """Return what a server is, in the words of `rs.status()`."""
    if hello.get("msg") == "isdbgrid":
        return "ROUTER"
    if "setName" not in hello:
        return "STANDALONE" if not hello.get("isreplicaset") else "NOT INITIATED"
    if hello.get("isWritablePrimary"):
        return "PRIMARY"
    return "SECONDARY" if hello.get("secondary") else "RECOVERING"


def counts_of(status: Document) -> dict[str, float]:
    """Return the counters that the charts are made of."""
    counts = {kind: float(status["opcounters"][kind]) for kind in KINDS}
    commands = status.get("metrics", {}).get("commands", {})
    counts["command"] = float(
        sum(
            row["total"]
            for name, row in commands.items()
            if isinstance(row, dict) and "total" in row and name not in _COUNTED
        )
    )
    latencies = status.get("opLatencies", {})
    for name in ("read", "write"):
        row = latencies.get(f"{name}s", {"latency": 0, "ops": 0})
        counts[f"{name}Micros"], counts[f"{name}s"] = float(row["latency"]), float(row["ops"])
    return counts


def rates_of(before: dict[str, float], after: dict[str, float], seconds: float) -> dict[str, float]:
    """Return what happened a second."""
    return {name: max(0.0, count - before[name]) / seconds for name, count in after.items()}


def slow_row(line: Document, address: str) -> Document:
    """Return a line `Slow query` as the page shows it."""
    attr: dict[str, Any] = line["attr"]
    command = attr.get("command", "")
    return {
        "at": line["t"]["$date"],
        "server": address,
        "ns": attr.get("ns", ""),
        "command": command if isinstance(command, str) else next(iter(command), ""),
        "plan": attr.get("planSummary", ""),
        "keys": attr.get("keysExamined"),
        "docs": attr.get("docsExamined"),
        "returned": attr.get("nreturned"),
        "ms": attr.get("durationMillis", 0),
        "error": attr.get("errName", ""),
    }


def is_shown(row: Document) -> bool:
    """Tell whether an operation is a user's: not this page's, and not how servers keep in touch."""
    command = row.get("command") or {}
    name = next(iter(command), "")
    if not name or not row.get("active") or row.get("appName") == APP_NAME:
        return False
    return is_users(name) and not (name == "aggregate" and command[name] == 1)


def is_users(command: str) -> bool:
    """Tell whether a command is none by which servers, and who watches them, keep in touch."""
    return command not in _MONITORING and not command.startswith("_")


def shown(row: Document, address: str) -> Document:
    """Return an operation as the page shows it."""
    command = {
        name: value
        for name, value in row["command"].items()
        if not name.startswith("$") and name not in ("lsid", "txnNumber")
    }
    return {
        "server": address,
        "opid": row["opid"],
        "ns": row.get("ns", ""),
        "command": command,
        "client": row.get("client") or row.get("client_s") or "",
        "app": row.get("appName", ""),
        "plan": row.get("planSummary", ""),
        "ms": int(row.get("microsecs_running", 0)) // 1000,
        "killed": bool(row.get("killPending")),
    }
