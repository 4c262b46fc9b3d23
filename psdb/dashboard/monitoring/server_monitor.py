"""Polling of one server, on its own thread so that a hung server does not delay the others.

Operation rates are derived from `serverStatus` counters, and slow operations are read from the
server's log. The dashboard's own commands are excluded from both.
"""

from __future__ import annotations

import json
import threading
import time
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from typing import Final

from bson.errors import BSONError
from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError
from pymongo.monitoring import (
    CommandFailedEvent,
    CommandListener,
    CommandStartedEvent,
    CommandSucceededEvent,
)

from psdb.cli.messages import error_summary, print_error
from psdb.dashboard.monitoring.operation_rows import (
    APP_NAME,
    MONITORING_COMMANDS,
    is_monitoring_query,
    is_user_command,
    is_user_operation,
    operation_row,
)
from psdb.dashboard.monitoring.schedule import Step
from psdb.dashboard.monitoring.slow_shapes import Entry
from psdb.dashboard.monitoring.timeline import ServerHistory
from psdb.tools import balancing, relaying, topology
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_server.declarations.table import declared
from psdb_server.diagnostics import findings
from psdb_server.diagnostics.counters import COUNTED_SEPARATELY

SLOW_KEPT: Final = 200
_CONNECT_MS: Final = 1500
_STATUS_MS: Final = 10_000
_ACCESS_CHECK_EVERY: Final = 10
_LOG_EVERY: Final = 5
"""Reading the log is the most expensive step, so an idle server's is read every fifth poll."""
KINDS: Final = ("insert", "query", "update", "delete", "getmore")
_COUNTED: Final = MONITORING_COMMANDS | COUNTED_SEPARATELY
_SLOW_QUERY_ID: Final = '"id":51803,'


class OwnReadCounter(CommandListener):
    """Counts the dashboard's own catalog reads, so that they can be subtracted from the load."""

    def __init__(self) -> None:
        self._counts: dict[str, Counter[str]] = {}

    def of(self, address: str) -> dict[str, int]:
        """Return the reads sent to a server, keyed like the result of `counts_of`."""
        return dict(self._counts.get(address, {}))

    def started(self, event: CommandStartedEvent) -> None:
        """Do nothing: the duration is known only when the command ends."""

    def succeeded(self, event: CommandSucceededEvent | CommandFailedEvent) -> None:
        if event.command_name in COUNTED_SEPARATELY and declared(event.command_name).is_query:
            host, port = event.connection_id
            counts = self._counts.setdefault(f"{host}:{port}", Counter())
            counts.update(
                {
                    "getmore" if event.command_name == "getMore" else "query": 1,
                    "reads": 1,
                    "readMicros": event.duration_micros,
                }
            )

    def failed(self, event: CommandFailedEvent) -> None:
        self.succeeded(event)


class ServerMonitor:
    """The latest known state of one server.

    Args:
        router: For a member of a cluster, returns the client of a router that answers, if any.

    Attributes:
        address: The address that is polled.
        state: The row on the page: role, uptime, memory and connections, or the failure reason.
        hello: The last `hello` response; empty before the first.
        name: The host name that the server reports, which may differ from `address`.
        rates: Per-second rates of the counters that `counts_of` returns.
        slow: Recent slow operations, oldest first.
        history: Its starts, outages and elections.
        operations: Running operations, or None if they are not being collected.
        requires_login: Whether the server denied access to the last poll.
        unprotected: Whether the server has users but does not require authentication.
        health: Its findings, in the form of a reply to `psdbHealth`; empty while it is down.
        misses: The members that it cannot reach, with the monotonic time of its first such report.
        obstacle: Why no router has relayed the last poll; None if one has.
        is_in_reach: Whether it has ever answered a direct connection.
        polled: Set when the first poll has succeeded or failed.
        last_response: The monotonic time of the last response.
    """

    def __init__(
        self,
        address: str,
        login: Document,
        own_reads: OwnReadCounter,
        router: Callable[[], MongoClient[Document] | None] = lambda: None,
    ) -> None:
        self.address = address
        self.state: Document = {"address": address, "role": "CONNECTING"}
        self.hello: Document = {}
        self.name = address
        self.rates: dict[str, float] = {}
        self.slow: deque[Entry] = deque(maxlen=SLOW_KEPT)
        self.history = ServerHistory(address)
        self.operations: list[Document] | None = None
        self.requires_login = False
        self.unprotected = False
        self.health: Document = {}
        self.misses: dict[str, float] = {}
        self.polled = threading.Event()
        self.last_response = time.monotonic()
        self.obstacle: str | None = relaying.NO_ROUTER
        self.is_in_reach = False
        self.client = _connect(address, login)
        self._router = router
        self._own_reads = own_reads
        self._previous: tuple[float, dict[str, float]] | None = None
        self._uptime = 0
        self._log_name = "slowQueries"
        self._last_line = ""
        self._polls = 0
        self._stopping = threading.Event()
        threading.Thread(target=self._run, name=f"watch {address}", daemon=True).start()

    @property
    def is_observable(self) -> bool:
        """Whether a failed poll shows an outage, and not merely that the dashboard has no route."""
        return self.obstacle is None or self.is_in_reach

    def stop(self) -> None:
        self._stopping.set()

    def _run(self) -> None:
        with self.client:
            while not self._stopping.is_set():
                try:
                    self._poll()
                except PyMongoError as error:
                    self._failed(error)
                except (BSONError, LookupError, TypeError, ValueError) as error:
                    # One unexpected reply must not end the monitoring of this server.
                    print_error(f"{self.address}: cannot read a reply: {error!r}", APP_NAME)
                self.polled.set()
                self._stopping.wait(Step.POLL_SERVERS.delay(time.monotonic()))

    def _failed(self, error: PyMongoError) -> None:
        self.health = {}
        if isinstance(error, OperationFailure) and error.code in _NOT_ALLOWED:
            self.requires_login, self.unprotected = True, False
            self.last_response = time.monotonic()
            self.state = {**self.state, "role": topology.role_of(self.hello)}
            return
        if self.is_observable:
            self.history.failed(self.last_response)
        reason = error_summary(error)
        self.state = {"address": self.address, "role": "DOWN", "reason": reason}
        self.rates, self._previous, self.operations = {}, None, self.operations and []

    def _greet(self) -> MongoClient[Document] | None:
        """Refresh `hello`, and return the router that relays this poll, if one does."""
        obstacle = relaying.NO_ROUTER
        if (router := self._router()) is not None:
            try:
                self.hello, self.obstacle = relaying.greet(router, self.address), None
            except relaying.NoRelayError as error:
                obstacle = str(error)
            except PyMongoError:
                self.obstacle = None
                raise
            else:
                return router
        self.obstacle = obstacle
        self.hello, self.is_in_reach = self.client.admin.command("hello"), True
        return None

    def _poll(self) -> None:
        router, client = self._greet(), self.client
        run: Callable[[Document], Document] = client.admin.command
        if router is not None:
            run = partial(relaying.run, router, self.address)
        hello, status = self.hello, run({"serverStatus": 1})
        now = time.monotonic()
        self.requires_login = False
        self.name = status["host"]
        health = status.get("health", {})
        silent = [one.member for one in findings.parse(health) if one.kind in findings.SILENT]
        self.misses = {member: self.misses.get(member, now) for member in silent}
        self.health = health | {"writable": hello["isWritablePrimary"] and not health.get("errors")}
        self.history.responded(hello, status, now)
        if self.history.is_newly_elected(hello):
            self.history.elected(hello, run({"replSetGetStatus": 1}))
        self.state = {
            "address": self.address,
            "role": topology.role_of(hello),
            "uptimeSeconds": int(status["uptime"]),
            "memoryMB": int(status["mem"].get("resident", 0)),
            "connections": int(status["connections"]["current"]),
            "failedTasks": balancing.failed_tasks(status),
        }
        counts = counts_of(status)
        uptime = status["uptimeMillis"]
        for name, count in self._own_reads.of(self.address).items():
            counts[name] -= count
        busy = True
        if self._previous is not None:
            then, before = self._previous
            if uptime < self._uptime:  # the server restarted, which reset its counters
                before = dict.fromkeys(counts, 0.0)
            self.rates = rates_of(before, counts, now - then)
            busy = any(before[name] != counts[name] for name in _LATENCIES)
        self._previous, self._uptime = (now, counts), uptime
        if self._polls % _ACCESS_CHECK_EVERY == 0:
            self.unprotected = (
                topology.has_unenforced_users(client)
                if router is None
                else relaying.has_unenforced_users(router, self.address)
            )
        self._polls += 1
        if busy or self._polls % _LOG_EVERY == 0:
            self._read_log(run)
        if self.operations is not None:
            rows = client.admin.command("currentOp")["inprog"]
            self.operations = [
                operation_row(row, self.address) for row in rows if is_user_operation(row)
            ]
        self.last_response = now

    def _read_log(self, run: Callable[[Document], Document]) -> None:
        try:
            lines = run({"getLog": self._log_name})["log"]
        except OperationFailure as error:
            if error.code in _NOT_ALLOWED or self._log_name == "global":
                raise
            self._log_name = "global"  # MongoDB has no log of slow queries
            return
        new_lines = takewhile(lambda line: line != self._last_line, reversed(lines))
        slow_lines = [line for line in new_lines if _SLOW_QUERY_ID in line]
        if lines:
            self._last_line = lines[-1]
        is_router = topology.is_router(self.hello)
        entries = [
            Entry.of(json.loads(line), self.address, is_router=is_router)
            for line in reversed(slow_lines)
        ]
        self.slow.extend(
            entry
            for entry in entries
            if is_user_command(entry.command) and not is_monitoring_query(entry.query)
        )


_NOT_ALLOWED: Final = (Code.UNAUTHORIZED, Code.AUTHENTICATION_FAILED)
_LATENCIES: Final = ("readMicros", "writeMicros")


def _connect(address: str, login: Document) -> MongoClient[Document]:
    return MongoClient(
        f"mongodb://{address}/",
        directConnection=True,
        connect=False,
        appname=APP_NAME,
        serverSelectionTimeoutMS=_CONNECT_MS,
        connectTimeoutMS=_CONNECT_MS,
        socketTimeoutMS=_STATUS_MS,
        heartbeatFrequencyMS=_STATUS_MS,
        datetime_conversion="DATETIME_AUTO",  # a running command may contain any date
        serverMonitoringMode="poll",
        **login,
    )


def with_current_health(servers: list[ServerMonitor]) -> list[ServerMonitor]:
    """Return the servers whose last answer still shows that they are running.

    The poll of a stopped server takes seconds to fail, and the other members notice sooner. An
    answer from before their report would make that server appear partitioned.
    """
    answered = [server for server in servers if server.health]
    return [
        server
        for server in answered
        if all(other.misses.get(server.address, 0) <= server.last_response for other in answered)
    ]


def counts_of(status: Document) -> dict[str, float]:
    """Extract the charted counters from a `serverStatus` reply."""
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
    """Return the increase of each counter per second."""
    return {name: max(0.0, count - before[name]) / seconds for name, count in after.items()}
