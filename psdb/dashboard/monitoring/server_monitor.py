"""Polling of one server, on threads of its own so that a hung server does not delay the others.

Only `hello` decides whether the server is up, because it needs no login and no other server. On a
router, `currentOp` waits for every shard, and a login for the config servers, so either would make
a working router appear down during their outage. Whatever else fails leaves a gap in one panel.
One thread sends `hello` and `serverStatus`, and a second reads what may take longer.

Operation rates are derived from `serverStatus` counters, and slow operations are read from the
server's log. The dashboard's own commands are excluded from both.
"""

from __future__ import annotations

import json
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Any, Final

import pymongo
from bson.errors import BSONError
from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

from psdb.client import relaying, topology
from psdb.client.target import Target
from psdb.dashboard.errors import describe_failure, is_refusal
from psdb.dashboard.monitoring.operation_rows import (
    APP_NAME,
    MONITORING_COMMANDS,
    is_monitoring_query,
    is_user_command,
)
from psdb.dashboard.monitoring.own_reads import OwnReadCounter
from psdb.dashboard.monitoring.readings import PENDING, Reading
from psdb.dashboard.monitoring.schedule import Step
from psdb.dashboard.monitoring.slow_shapes import Entry
from psdb.dashboard.monitoring.timeline import ServerHistory
from psdb.status import balancing
from psdb.terminal.messages import print_error
from psdb_base.documents.values import Document
from psdb_server.diagnostics import findings
from psdb_server.diagnostics.counters import COUNTED_SEPARATELY
from psdb_server.diagnostics.survey import HELLO_SECONDS

SLOW_KEPT: Final = 200
_CONNECT_MS: Final = 1500
STATUS_MS: Final = 10_000
_REQUEST_SECONDS: Final = HELLO_SECONDS + 2
"""A working router answers within this time, even for a member that does not."""
_SHARDS_MS: Final = 2000
_OPERATIONS_BATCH: Final = 10_000
_SILENT_SECONDS: Final = 3.0
_ACCESS_CHECK_EVERY: Final = 10
_LOG_EVERY: Final = 5
"""Reading the log is the most expensive step, so an idle server's is read every fifth poll."""
KINDS: Final = ("insert", "query", "update", "delete", "getmore")
_COUNTED: Final = MONITORING_COMMANDS | COUNTED_SEPARATELY
_SLOW_QUERY_ID: Final = '"id":51803,'
_LATENCIES: Final = ("readMicros", "writeMicros")
_NOT_RELAYED: Final = "the router does not relay requests, for which it needs the config servers"
_OWN_OPERATIONS: Final = {"$currentOp": {"allUsers": True, "localOps": True, "truncateOps": True}}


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
        status_gap: Why `rates`, `health` and `history` are not current, or "" if they are.
        slow: Recent slow operations, oldest first.
        log: Whether `slow` is current.
        history: Its starts, outages and elections.
        operations: Its own `currentOp` entries, which are read while `lists_operations` is set.
        shard_operations: On a router, those of all shards, while `lists_shards` is set.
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
        target: Target,
        own_reads: OwnReadCounter,
        router: Callable[[], MongoClient[Document] | None] | None = None,
    ) -> None:
        self.address = address
        self.state: Document = {"address": address, "role": "CONNECTING"}
        self.hello: Document = {}
        self.name = address
        self.rates: dict[str, float] = {}
        self.slow: deque[Entry] = deque(maxlen=SLOW_KEPT)
        self.history = ServerHistory(address)
        self.status_gap = PENDING
        self.log = Reading(None)
        self.operations = Reading[list[Document]]([])
        self.shard_operations = Reading[list[Document]]([])
        self.lists_operations = self.lists_shards = False
        self.requires_login = False
        self.unprotected = False
        self.health: Document = {}
        self.misses: dict[str, float] = {}
        self.polled = threading.Event()
        self.last_response = time.monotonic()
        self.obstacle: str | None = relaying.NO_ROUTER
        self.is_in_reach = False
        self.client = _connect(target, address, event_listeners=[own_reads])
        # A shard does not have the cluster's users, but tells anyone its role.
        is_anonymous = target.login == target.tls
        self._greeter = self.client if is_anonymous else _connect(target, address, logs_in=False)
        self._router = router
        self._relay: MongoClient[Document] | None = None
        self._asked_at: float | None = None
        self._is_busy = True
        self._own_reads = own_reads
        self._previous: tuple[float, dict[str, float]] | None = None
        self._uptime = 0
        self._log_name = "slowQueries"
        self._last_line = ""
        self._polls = 0
        self._stopping = threading.Event()
        threading.Thread(target=self._run, name=f"watch {address}", daemon=True).start()
        threading.Thread(target=self._run_details, name=f"read {address}", daemon=True).start()

    @property
    def is_observable(self) -> bool:
        """Whether a failed poll shows an outage, and not merely that the dashboard has no route."""
        return self.obstacle is None or self.is_in_reach

    @property
    def is_silent(self) -> bool:
        """Whether a direct `hello` is overdue. A late relay says nothing about it."""
        asked_at = self._asked_at
        return asked_at is not None and time.monotonic() - asked_at > _SILENT_SECONDS

    def stop(self) -> None:
        self._stopping.set()

    def _run(self) -> None:
        with self.client, self._greeter:
            self._repeat(self._poll, Step.POLL_SERVERS)

    def _run_details(self) -> None:
        self.polled.wait()
        self._repeat(self._read_details, Step.READ_CATALOG)

    def _repeat(self, work: Callable[[], None], step: Step) -> None:
        while not self._stopping.is_set():
            try:
                work()
            except (BSONError, LookupError, TypeError, ValueError) as error:
                # One unexpected reply must not end the monitoring of this server.
                print_error(f"{self.address}: cannot read a reply: {error!r}", APP_NAME)
            self._stopping.wait(step.delay(time.monotonic()))

    def _command(self, command: Document) -> Document:
        """Run an `admin` command, by the route that the last `hello` took."""
        with pymongo.timeout(_REQUEST_SECONDS):
            if (router := self._relay) is None:
                return self.client.admin.command(command)
            return relaying.run(router, self.address, command)

    # -- whether it is up -----------------------------------------------------------------------

    def _poll(self) -> None:
        try:
            self._greet()
            self._asked_at, self.last_response = None, time.monotonic()
            self._read_status()
        except PyMongoError as error:
            if self.is_observable:
                self.history.failed(self.last_response)
            reason = describe_failure(error)
            self.state = {"address": self.address, "role": "DOWN", "reason": reason}
            self._discard_status("no answer")
        finally:
            self._asked_at = None
            self.polled.set()

    def _discard_status(self, reason: str) -> None:
        self.status_gap, self.health, self.rates, self._previous = reason, {}, {}, None

    def _greet(self) -> None:
        """Refresh `hello`, through a router if one relays it."""
        obstacle = relaying.NO_ROUTER
        if self._router and (router := self._router()) is not None:
            obstacle = _NOT_RELAYED
            try:
                with pymongo.timeout(_REQUEST_SECONDS):
                    self.hello = relaying.greet(router, self.address)
            except relaying.NoRelayError as error:
                if str(error) != relaying.NO_ROUTER:  # this router does answer `hello`
                    obstacle = str(error)
            except PyMongoError:
                if _serves_the_user(router):
                    self.obstacle = None
                    raise
            else:
                self._relay, self.obstacle = router, None
                return
        self._relay, self.obstacle, self._asked_at = None, obstacle, time.monotonic()
        self.hello, self.is_in_reach = self._greeter.admin.command("hello"), True

    def _read_status(self) -> None:
        try:
            self._record(self._command({"serverStatus": 1}))
        except PyMongoError as error:
            if is_refusal(error):
                self.requires_login, self.unprotected = True, False
            self.state = {"address": self.address, "role": topology.role_of(self.hello)}
            # A shard refuses the cluster's users, so the real cause is the lack of a relay.
            cause = self.obstacle if is_refusal(error) and self._router else None
            self._discard_status(cause or describe_failure(error))

    def _record(self, status: Document) -> None:
        hello, now = self.hello, time.monotonic()
        own_reads = self._own_reads.of(self.address)
        self.requires_login = False
        self.name = status["host"]
        health = status.get("health", {})
        silent = [one.member for one in findings.parse(health) if one.kind in findings.SILENT]
        self.misses = {member: self.misses.get(member, now) for member in silent}
        self.health = health | {"writable": hello["isWritablePrimary"] and not health.get("errors")}
        self.history.responded(hello, status, now)
        if self.history.is_newly_elected(hello):
            self.history.elected(hello, self._command({"replSetGetStatus": 1}))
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
        for name, count in own_reads.items():
            counts[name] -= count
        if self._previous is not None:
            then, before = self._previous
            if uptime < self._uptime:  # the server restarted, which reset its counters
                before = dict.fromkeys(counts, 0.0)
            self.rates = rates_of(before, counts, now - then)
            self._is_busy |= any(before[name] != counts[name] for name in _LATENCIES)
        self._previous, self._uptime = (now, counts), uptime
        self.status_gap = ""

    # -- everything else ------------------------------------------------------------------------

    def _read_details(self) -> None:
        if self.state["role"] == "DOWN":
            for reading in (self.log, self.operations, self.shard_operations):
                reading.discard("no answer")
            return
        self._read_operations()
        if self.status_gap:  # the log needs the same role, and the same route
            self.log.discard(self.status_gap)
            return
        if self._is_busy or self.log.gap or self._polls % _LOG_EVERY == 0:
            self._is_busy = False
            self.log.refresh(self._read_log)
        if self._polls % _ACCESS_CHECK_EVERY == 0:
            with suppress(PyMongoError), pymongo.timeout(_REQUEST_SECONDS):
                self.unprotected = (
                    topology.has_unenforced_users(self.client)
                    if (router := self._relay) is None
                    else relaying.has_unenforced_users(router, self.address)
                )
        if self._polls == 0 and not self.is_in_reach:
            self._try_direct_route()
        self._polls += 1

    def _try_direct_route(self) -> None:
        """Learn whether a relayed member is in reach, to recognize its outage without a router."""
        with suppress(KeyError, PyMongoError):
            relayed, direct = self.hello, self._greeter.admin.command("hello")
            # From here, the address may lead to another server.
            if relayed["topologyVersion"]["processId"] == direct["topologyVersion"]["processId"]:
                self.is_in_reach = True

    def _read_operations(self) -> None:
        """Read the shards first, so that no entry of theirs belongs to a later request."""
        admin = self.client.admin
        if self.lists_shards:
            command = {"currentOp": 1, "shard": {"$exists": True}, "maxTimeMS": _SHARDS_MS}
            self.shard_operations.refresh(lambda: admin.command(command)["inprog"])
        else:
            self.shard_operations.discard()
        if not self.lists_operations:
            self.operations.discard()
        elif topology.is_router(self.hello):
            self.operations.refresh(partial(_own_operations, self.client))
        else:
            self.operations.refresh(lambda: admin.command("currentOp")["inprog"])

    def _read_log(self) -> None:
        try:
            lines = self._command({"getLog": self._log_name})["log"]
        except OperationFailure as error:
            if is_refusal(error) or error.timeout or self._log_name == "global":
                raise
            lines = self._command({"getLog": "global"})["log"]
            self._log_name = "global"  # MongoDB has no log of slow queries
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


def _serves_the_user(router: MongoClient[Document]) -> bool:
    """Return whether a failed relay can be blamed on the member.

    The router gives the same errors if it is shutting down, or cannot look up the user because the
    config servers are down.
    """
    with suppress(PyMongoError), pymongo.timeout(_REQUEST_SECONDS):
        return bool(router.admin.command("connectionStatus"))
    return False


def _own_operations(router: MongoClient[Document]) -> list[Document]:
    return list(router.admin.aggregate([_OWN_OPERATIONS], batchSize=_OPERATIONS_BATCH))


def _connect(target: Target, address: str, **settings: Any) -> MongoClient[Document]:
    return target.direct_client(
        address,
        _CONNECT_MS,
        connect=False,
        appname=APP_NAME,
        connectTimeoutMS=_CONNECT_MS,
        socketTimeoutMS=STATUS_MS,
        heartbeatFrequencyMS=STATUS_MS,
        datetime_conversion="DATETIME_AUTO",  # a running command may contain any date
        serverMonitoringMode="poll",
        **settings,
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
