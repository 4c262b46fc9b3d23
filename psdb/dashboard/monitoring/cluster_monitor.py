"""The state of the whole cluster, rebuilt every second from the servers' monitors."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.client import relaying, topology
from psdb.client.target import Target
from psdb.dashboard.errors import describe_failure
from psdb.dashboard.monitoring.balance import Pace, read_balance
from psdb.dashboard.monitoring.catalog import ZONES_MAX, Catalog
from psdb.dashboard.monitoring.operation_rows import APP_NAME, PAGE_APP_NAME, without_router_copies
from psdb.dashboard.monitoring.own_reads import OwnReadCounter
from psdb.dashboard.monitoring.readings import Reading, describe_gaps
from psdb.dashboard.monitoring.running_work import Operation, Work, running_work
from psdb.dashboard.monitoring.schedule import POLL_SECONDS, Step
from psdb.dashboard.monitoring.server_monitor import (
    KINDS,
    STATUS_MS,
    ServerMonitor,
    with_current_health,
)
from psdb.dashboard.monitoring.slow_shapes import Entry
from psdb.dashboard.monitoring.timeline import EVENTS_KEPT
from psdb.status import balancing
from psdb_base.documents.values import Document
from psdb_server.diagnostics import findings, verdict
from psdb_server.diagnostics.survey import Answer

POINTS_KEPT: Final = 300
"""The number of chart points kept, one per second."""
_TIMEOUT_MS: Final = 3000
_RATE_MIN: Final = 0.5
"""The lowest rate of operations per second for which a mean latency is shown."""
_SUMMED: Final = (*KINDS, "command", "reads", "writes", "readMicros", "writeMicros")
_VIEWER_TIMEOUT_SECONDS: Final = 15.0
_HEALTH_SECONDS: Final = 2.0
_CHECK_SECONDS: Final = POLL_SECONDS / 4
_OPERATIONS_MAX: Final = 100
_MAY_BE_PRIMARY: Final = ("CONNECTING", "PRIMARY", "STANDALONE", "UNKNOWN")


class ClusterMonitor:
    """Discovers and monitors the servers of a cluster with one user's credentials.

    Args:
        target: The addresses given on the command line, and the user's login.
        own_reads: Counts the reads of all monitors of the dashboard.

    Attributes:
        client: The client for the page's queries.
        polling_client: The client for periodic reads, which the page does not show as load.
        work: The running work, as of the latest state.
    """

    def __init__(self, target: Target, own_reads: OwnReadCounter) -> None:
        self._target = target
        self._seeds = target.hosts
        self._own_reads = own_reads
        self.client = target.client(_TIMEOUT_MS, appname=PAGE_APP_NAME)
        # A server must end a read when the dashboard does, or it would count it at another time.
        self.polling_client = target.client(
            _TIMEOUT_MS, appname=APP_NAME, event_listeners=[own_reads], timeoutMS=STATUS_MS
        )
        self.work: list[Work] = []
        self._servers = {seed: ServerMonitor(seed, target, own_reads) for seed in target.hosts}
        self._catalog = Catalog()
        self._balance = Reading[Document | None](None)
        self._balance_read_at = 0.0
        self._health = Reading[Document]({})
        self._backups = Reading[list[Document]]([])
        self._is_loading = True
        self._expected: dict[str, float] = {}
        self._points: deque[Document] = deque(maxlen=POINTS_KEPT)
        self._state: Document = {}
        self._tick = 0
        self._ticked = threading.Condition()
        self._last_viewed = 0.0
        self._stopping = threading.Event()
        threading.Thread(target=self._read_catalog, name="catalog", daemon=True).start()
        threading.Thread(target=self._read_balance, name="balance", daemon=True).start()
        threading.Thread(target=self._read_health, name="health", daemon=True).start()
        threading.Thread(target=self._read_backups, name="backups", daemon=True).start()
        threading.Thread(target=self._run, name="ticks", daemon=True).start()

    def _start_monitor(self, address: str) -> ServerMonitor:
        if address in self._catalog.addresses():
            return ServerMonitor(address, self._target, self._own_reads, self._relay)
        return ServerMonitor(address, self._target, self._own_reads)

    def _relay(self) -> MongoClient[Document] | None:
        """Return the client of a router that answers."""
        seeds = (self._servers[seed] for seed in self._seeds)
        return next((one.client for one in seeds if self._row(one)["role"] == "ROUTER"), None)

    @property
    def requires_login(self) -> bool:
        """Whether a client-facing server denies access. Waits for the first poll."""
        for seed in self._seeds:
            self._servers[seed].polled.wait(_TIMEOUT_MS / 1000)
        return any(server.requires_login for server in self._client_facing())

    @property
    def outage(self) -> str:
        """A sentence if no server to which clients connect answers, and otherwise ""."""
        front = self._client_facing()
        if any(map(self._is_answering, front)):
            return ""
        addresses = ", ".join(server.address for server in front)
        return f"No server answers at {addresses}. Check that the deployment is running."

    def stop(self) -> None:
        self._stopping.set()
        with self._ticked:
            self._ticked.notify_all()
        for server in list(self._servers.values()):
            server.stop()
        self.client.close()
        self.polling_client.close()

    def command_on(self, address: str, command: Document) -> None:
        """Run an `admin` command directly on one of the monitored servers."""
        if address not in self._servers:
            raise ValueError(f"{address} is not a server of this cluster")
        with self._target.direct_client(address, _TIMEOUT_MS, appname=APP_NAME) as client:
            client.admin.command(command)

    def wait_for_update(self, after: int, seconds: float) -> Document:
        """Wait for a tick later than `after`. Return the state and the chart points added since."""
        self._last_viewed = time.monotonic()
        with self._ticked:
            if after > self._tick:  # the page has followed another session
                after = 0
            self._ticked.wait_for(lambda: self._tick > after or self._stopping.is_set(), seconds)
            missed = min(self._tick - after, POINTS_KEPT)
            points = list(islice(reversed(self._points), missed))[::-1]
            return {**self._state, "tick": self._tick, "points": points}

    # -- every second ---------------------------------------------------------------------------

    def _run(self) -> None:
        while not self._stopping.wait(
            POLL_SECONDS / 2 if self._tick < 4 else Step.PUBLISH.delay(time.monotonic())
        ):
            self._update_monitors()
            self._collect_operations(wanted=self._has_viewer())
            state, point = self._build_state(), self._point()
            with self._ticked:
                self._state = state
                self._points.append(point)
                self._tick += 1
                self._ticked.notify_all()

    def _has_viewer(self) -> bool:
        return time.monotonic() - self._last_viewed < _VIEWER_TIMEOUT_SECONDS

    @property
    def has_router(self) -> bool:
        return any(topology.is_router(server.hello) for server in self._servers.values())

    def _is_discovered(self) -> bool:
        """Return whether the catalog has been read and each of the servers has been tried."""
        if self.has_router and not self._catalog.is_read:
            return False
        self._update_monitors()
        return all(server.polled.is_set() for server in self._servers.values())

    def _update_monitors(self) -> None:
        """Start and stop monitors to match the topology, with one monitor per server."""
        wanted = dict.fromkeys(self._catalog.addresses())
        known = {server.name for server in self._servers.values() if server.last_response}
        for seed in self._seeds:
            server = self._servers[seed]
            for kind in ("hosts", "passives", "arbiters"):
                wanted.update(dict.fromkeys(server.hello.get(kind, ())))
        for router in self._catalog.routers:
            if router not in known:
                wanted[router] = None
        seed_names = {self._servers[seed].hello.get("me", seed) for seed in self._seeds}
        for address in wanted:
            if address not in self._servers and address not in seed_names:
                self._servers = {**self._servers, address: self._start_monitor(address)}
        for address in [host for host in self._servers if host not in self._seeds]:
            is_router = address in self._catalog.routers
            is_seed = is_router and any(self._servers[s].name == address for s in self._seeds)
            if is_seed or (address not in wanted and not is_router):
                self._servers[address].stop()
                self._servers = {k: v for k, v in self._servers.items() if k != address}

    def _client_facing(self) -> list[ServerMonitor]:
        """Return the routers, or all servers if there is no router."""
        return self._routers() or list(self._servers.values())

    def _routers(self) -> list[ServerMonitor]:
        return [
            server
            for server in self._servers.values()
            if topology.is_router(server.hello) or server.address in self._catalog.routers
        ]

    def _reporter(self) -> ServerMonitor | None:
        """Return a router that answers."""
        return next(filter(self._is_answering, self._routers()), None)

    def _is_answering(self, server: ServerMonitor) -> bool:
        return server.state["role"] not in ("CONNECTING", "DOWN") and not server.is_silent

    def _collect_operations(self, *, wanted: bool) -> None:
        """Have each client-facing server list its operations, and one router the shards' too."""
        front = self._client_facing() if wanted else []
        reporter = self._reporter()
        for server in self._servers.values():
            server.lists_operations = server in front
            server.lists_shards = wanted and server is reporter

    def _running_work(self) -> list[Work]:
        servers = list(filter(self._is_answering, self._client_facing()))
        return running_work(
            [Operation(one.address, row) for one in servers for row in one.operations.value],
            [Operation(one.address, row) for one in servers for row in one.shard_operations.value],
        )

    def _balance_state(self) -> Document | None:
        """Return the last balance with its age, and the moves that are running now."""
        reporter, balance = self._reporter(), self._balance.value
        if reporter is None or balance is None:
            return None
        return balance | {
            "pending": balancing.running_moves(reporter.shard_operations.value)
            + balance["pending"],
            "ageSeconds": int(time.monotonic() - self._balance_read_at),
        }

    def _point(self) -> Document:
        """Return the load of the servers that report it. If none does, it is unknown, not zero."""
        rates = [one.rates for one in self._client_facing() if self._is_answering(one)]
        total = {name: sum(one.get(name, 0.0) for one in rates) for name in _SUMMED}
        point: Document = {
            name: round(total[name], 1) if any(rates) else None for name in (*KINDS, "command")
        }
        point["readMs"] = _mean(total["readMicros"], total["reads"])
        point["writeMs"] = _mean(total["writeMicros"], total["writes"])
        return point

    def slow_entries(self) -> list[Entry]:
        return [entry for server in tuple(self._servers.values()) for entry in tuple(server.slow)]

    def _findings(self) -> list[findings.Finding]:
        if self.has_router:
            reached = {server.name: server.address for server in self._client_facing()}
            found = findings.parse(self._health.value)
            return [replace(one, run_on=reached.get(one.run_on, one.run_on)) for one in found]
        servers = with_current_health(list(self._servers.values()))
        return verdict.reach([Answer.of(s.address, s.hello, s.health) for s in servers]).findings

    def _build_state(self) -> Document:
        self._is_loading = self._is_loading and not self._is_discovered()
        servers = self._servers.values()
        slow = sorted(
            without_router_copies(entry.row for entry in self.slow_entries()),
            key=lambda row: str(row["at"]),
        )
        events = [row for server in servers for row in tuple(server.history.events)]
        events = sorted([*events, *self._catalog.moves], key=lambda row: -row["at"])
        sets, self.work = self._sets(), self._running_work()
        return {
            "loading": self._is_loading,
            "findings": findings.documents(self._findings()),
            "sets": sets,
            "routers": list(map(self._row, self._routers())),
            "chunks": self._catalog.chunks,
            "shards": [row["name"] for row in self._catalog.shards],
            "zones": self._catalog.zones,
            "balance": self._balance_state(),
            "backups": self._backups.value,
            "gaps": self._gaps(sets),
            "unprotected": [server.address for server in servers if server.unprotected],
            "events": events[:EVENTS_KEPT],
            "moreEvents": len(events) >= EVENTS_KEPT,
            "slow": slow[-100:][::-1],
            "operations": [work.row() for work in self.work[:_OPERATIONS_MAX]],
            "operationCount": len(self.work),
        }

    def _gaps(self, sets: list[Document]) -> dict[str, list[str]]:
        """Return, for each panel of the page, the sources that it lacks and the reasons."""

        def of(
            servers: Iterable[ServerMonitor], gap: Callable[[ServerMonitor], str]
        ) -> list[tuple[str, str]]:
            return [
                (one.address, gap(one) if self._is_answering(one) else "no answer")
                for one in servers
            ]

        servers, front = list(self._servers.values()), self._client_facing()
        # That a server is down is itself an event and a finding, so nothing is missing for it.
        not_down = [one for one in servers if self._row(one)["role"] not in ("DOWN", "SILENT")]
        status = of(not_down or servers, lambda one: one.status_gap)
        catalog = [("The list of shards", self._catalog.error)]
        if self._catalog.shards and not self._catalog.config:
            catalog.append(("The config servers", "the router does not list them to this user"))
        shards = [("The shards", one.shard_operations.gap) for one in front if one.lists_shards]
        # The balancer's report involves every set, and may be older than an outage.
        balancer = [("The balancer", self._balance.gap)] + [
            (one["name"], "no primary")
            for one in sets
            if not any(row["role"] in _MAY_BE_PRIMARY for row in one["members"])
        ]
        zones = f"only the first {ZONES_MAX:,} are shown" if self._catalog.more_zones else ""
        is_sharded = self.has_router
        gaps = {
            "balancer": balancer + shards if is_sharded else [],
            "chunks": [("The chunks", self._catalog.error), ("The zone ranges", zones)],
            "events": status + catalog,
            "findings": [("The router's report", self._health.gap)] if is_sharded else status,
            "load": of(front, lambda one: one.status_gap),
            "operations": of(front, lambda one: one.operations.gap) + shards,
            "servers": catalog,
            "slow": of(servers, lambda one: one.log.gap),
        }
        if is_sharded and not self._reporter():  # their own reads take long to fail
            for panel in ("balancer", "chunks", "findings"):
                gaps[panel] = [(one.address, "no answer") for one in front]
        return {panel: describe_gaps(pairs) for panel, pairs in gaps.items()}

    def _row(self, server: ServerMonitor) -> Document:
        """Return a server's row. The last known role of an unresponsive server is not shown."""
        state, is_silent = server.state, server.is_silent
        if (is_silent or state["role"] == "DOWN") and (row := self._unseen(server)):
            return row
        if is_silent and state["role"] != "DOWN":
            reason = f"no response for {int(time.monotonic() - server.last_response)} s"
            return {"address": server.address, "role": "SILENT", "reason": reason}
        return state

    def _unseen(self, server: ServerMonitor) -> Document | None:
        """Return the row of a server that does not answer, unless it is known to be down."""
        address = server.address
        is_missed = any(one.health and address in one.misses for one in self._servers.values())
        if server.is_observable or is_missed or address in self._seeds:
            return None
        if address in self._catalog.routers and not self._catalog.error:
            role, note = "ROUTER", "it has reported to the config servers within a minute"
        elif self.has_router:
            role, note = "UNKNOWN", server.obstacle or ""
        else:
            role, note = "UNKNOWN", "no other member misses it"
        return {"address": address, "role": role, "reason": relaying.unseen(note)}

    def _sets(self) -> list[Document]:
        """Return the replica sets and single servers with the rows of their members."""
        sets = []
        for group in self._catalog.sets():
            rows = [self._member(address) for address in group["addresses"]]
            sets.append({**group, "members": self._with_lag(rows), "needsPrimary": True})
        if sets:
            return sets
        members = [server for server in self._servers.values() if server not in self._routers()]
        if not members:
            return []
        name = next(
            (server.hello["setName"] for server in members if "setName" in server.hello), ""
        )
        rows = [self._member(server.address) for server in members]
        group = {"name": name or "server", "role": "", "needsPrimary": bool(name)}
        return [group | {"members": self._with_lag(rows)}]

    def _with_lag(self, rows: list[Document]) -> list[Document]:
        """Add each secondary's replication lag.

        A member counts as lagging only if it lacks what the primary had at the last poll. Otherwise
        the first write after an idle hour would briefly show a lag of one hour.
        """
        newest: Any = max(
            (row["written"] for row in rows if row["role"] == "PRIMARY" and "written" in row),
            default=None,
        )
        for row in rows:
            written: Any = row.pop("written", None)
            if newest is not None and written is not None and row["role"] != "PRIMARY":
                is_behind = written < min(newest, self._expected.get(row["address"], written))
                row["lagSeconds"] = round(newest - written, 1) if is_behind else 0.0
                self._expected[row["address"]] = newest
        return rows

    def _member(self, address: str) -> Document:
        server = self._servers.get(address)
        if server is None:
            inside = address.startswith(topology.IN_PROCESS)
            if inside:
                role = "PRIMARY" if self._reporter() else "DOWN"
                return {"address": "in the router's process", "role": role, "inside": True}
            return {"address": address, "role": "CONNECTING"}
        row = dict(self._row(server))
        written = server.hello.get("lastWrite", {}).get("lastWriteDate")
        if written is not None and row["role"] in ("PRIMARY", "SECONDARY", "RECOVERING"):
            row["written"] = written.timestamp()
        return row

    # -- the catalog --------------------------------------------------------------------------

    def _read_catalog(self) -> None:
        """Refresh the catalog every second if the deployment has a router."""
        while not self._stopping.wait(Step.READ_CATALOG.delay(time.monotonic())):
            if not self.has_router:
                continue
            try:
                self._catalog.refresh(self.polling_client)
                self._catalog.error = ""
            except PyMongoError as error:
                self._catalog.error = describe_failure(error)
            self._catalog.is_read = True

    def _read_health(self) -> None:
        read = partial(self.polling_client.admin.command, "psdbHealth")
        for _ in self._while_viewed(self._health):
            self._health.refresh(read)
            self._stopping.wait(_HEALTH_SECONDS - _CHECK_SECONDS)

    def _read_backups(self) -> None:
        read = partial(self.polling_client.admin.command, "psdbBackupStatus")
        while not self._stopping.wait(_HEALTH_SECONDS):
            if self._has_viewer():
                self._backups.refresh(lambda: read()["backups"])
            else:
                self._backups.discard()

    def _read_balance(self) -> None:
        pace, changes = Pace(), 0
        for _ in self._while_viewed(self._balance):
            is_outdated = changes != self._catalog.changes or self._balance.value is None
            if pace.is_due(began := time.monotonic(), is_outdated=is_outdated):
                changes = self._catalog.changes
                namespaces = [row["ns"] for row in self._catalog.chunks]
                self._balance.refresh(partial(read_balance, self.polling_client, namespaces))
                self._balance_read_at = began
                pace.record(began, time.monotonic(), has_failed=bool(self._balance.gap))

    def _while_viewed(self, reading: Reading[Any]) -> Iterator[None]:
        """Yield often while someone views a sharded cluster, and otherwise discard its reading."""
        while not self._stopping.wait(_CHECK_SECONDS):
            if self._catalog.is_read and self._has_viewer():
                yield
            else:
                reading.discard()


def _mean(total_micros: float, count: float) -> float | None:
    return round(total_micros / count / 1000, 3) if count > _RATE_MIN else None
