"""The state of the whole cluster, rebuilt every second from the servers' monitors."""

from __future__ import annotations

import threading
import time
from collections import deque
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.cli.messages import error_summary
from psdb.dashboard.monitoring.balance import read_balance
from psdb.dashboard.monitoring.catalog import Catalog
from psdb.dashboard.monitoring.operation_rows import APP_NAME, without_router_copies
from psdb.dashboard.monitoring.schedule import POLL_SECONDS, Step
from psdb.dashboard.monitoring.server_monitor import (
    KINDS,
    OwnReadCounter,
    ServerMonitor,
    with_current_health,
)
from psdb.dashboard.monitoring.slow_shapes import Entry
from psdb.dashboard.monitoring.timeline import EVENTS_KEPT
from psdb.tools import relaying, topology
from psdb_base.documents.values import Document
from psdb_server.diagnostics import findings, verdict
from psdb_server.diagnostics.survey import Answer

POINTS_KEPT: Final = 300
"""The number of chart points kept, one per second."""
SILENT_SECONDS: Final = 4.0
_TIMEOUT_MS: Final = 3000
_RATE_MIN: Final = 0.5
"""The lowest rate of operations per second for which a mean latency is shown."""
_SUMMED: Final = (*KINDS, "command", "reads", "writes", "readMicros", "writeMicros")
_VIEWER_TIMEOUT_SECONDS: Final = 15.0
_HEALTH_SECONDS: Final = 2.0
_BALANCE_SECONDS: Final = 2.0
_BALANCE_SECONDS_MAX: Final = 30.0
_BALANCE_SHARE: Final = 0.05
"""Between these two intervals, reading the balance takes this share of the time."""


class ClusterMonitor:
    """Discovers and monitors the servers of a cluster with one user's credentials.

    Args:
        seeds: The addresses given on the command line.
        login: The `MongoClient` arguments for authentication and TLS.

    Attributes:
        client: The client for the page's queries.
    """

    def __init__(self, seeds: list[str], login: Document) -> None:
        self._login = login
        self._seeds = seeds
        self.client = self._connect()
        self._own_reads = OwnReadCounter()
        self._servers = {seed: ServerMonitor(seed, login, self._own_reads) for seed in seeds}
        self._catalog = Catalog()
        self._balance: Document | None = None
        self._health: Document = {}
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
        threading.Thread(target=self._run, name="ticks", daemon=True).start()

    def _connect(self, **more: Any) -> MongoClient[Document]:
        return MongoClient(
            self._seeds,
            appname=APP_NAME,
            serverSelectionTimeoutMS=_TIMEOUT_MS,
            **{**self._login, **more},
        )

    def _start_monitor(self, address: str) -> ServerMonitor:
        if address in self._catalog.addresses():
            return ServerMonitor(address, self._login, self._own_reads, self._relay)
        return ServerMonitor(address, self._login, self._own_reads)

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

    def stop(self) -> None:
        self._stopping.set()
        for server in list(self._servers.values()):
            server.stop()
        self.client.close()

    def command_on(self, address: str, command: Document) -> None:
        """Run an `admin` command directly on one of the monitored servers."""
        if address not in self._servers:
            raise ValueError(f"{address} is not a server of this cluster")
        client: MongoClient[Document] = MongoClient(
            f"mongodb://{address}/",
            directConnection=True,
            appname=APP_NAME,
            serverSelectionTimeoutMS=_TIMEOUT_MS,
            **self._login,
        )
        with client:
            client.admin.command(command)

    def wait_for_update(self, after: int, seconds: float) -> Document:
        """Wait for a tick later than `after`. Return the state and the chart points added since."""
        self._last_viewed = time.monotonic()
        with self._ticked:
            self._ticked.wait_for(lambda: self._tick > after, seconds)
            missed = self._tick - after
            if not 0 <= missed <= POINTS_KEPT:
                missed = POINTS_KEPT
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

    def _has_router(self) -> bool:
        return any(topology.is_router(server.hello) for server in self._servers.values())

    def _is_discovered(self) -> bool:
        """Return whether the catalog has been read and each of the servers has been tried."""
        if self._has_router() and not self._catalog.is_read:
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
        servers = list(self._servers.values())
        routers = [server for server in servers if topology.is_router(server.hello)]
        return routers or servers

    def _collect_operations(self, *, wanted: bool) -> None:
        """Collect running operations from one router, which covers all shards, or every member."""
        front = [server for server in self._client_facing() if server.state["role"] != "DOWN"]
        if front and topology.is_router(front[0].hello):
            front = front[:1]
        for server in self._servers.values():
            if not wanted or server not in front:
                server.operations = None
            elif server.operations is None:
                server.operations = []

    def _point(self) -> Document:
        total = dict.fromkeys(_SUMMED, 0.0)
        for server in self._client_facing():
            for name, rate in server.rates.items():
                total[name] += rate
        point: Document = {name: round(total[name], 1) for name in (*KINDS, "command")}
        point["readMs"] = _mean(total["readMicros"], total["reads"])
        point["writeMs"] = _mean(total["writeMicros"], total["writes"])
        return point

    def slow_entries(self) -> list[Entry]:
        return [entry for server in tuple(self._servers.values()) for entry in tuple(server.slow)]

    def _findings(self) -> list[findings.Finding]:
        if self._has_router():
            reached = {server.name: server.address for server in self._client_facing()}
            found = findings.parse(self._health)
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
        return {
            "loading": self._is_loading,
            "findings": findings.documents(self._findings()),
            "sets": self._sets(),
            "routers": [
                self._row(server)
                for server in servers
                if topology.is_router(server.hello) or server.address in self._catalog.routers
            ],
            "chunks": self._catalog.chunks,
            "shards": [row["name"] for row in self._catalog.shards],
            "zones": self._catalog.zones,
            "balance": self._balance,
            "catalogError": self._catalog.error,
            "unprotected": [server.address for server in servers if server.unprotected],
            "events": events[:EVENTS_KEPT],
            "slow": slow[-100:][::-1],
            "operations": sorted(
                (row for server in servers for row in server.operations or ()),
                key=lambda row: -row["ms"],
            )[:100],
        }

    def _row(self, server: ServerMonitor) -> Document:
        """Return a server's row. The last known role of an unresponsive server is not shown."""
        silent = time.monotonic() - server.last_response
        is_missing = silent > SILENT_SECONDS or server.state["role"] == "DOWN"
        if is_missing and (row := self._unseen(server)):
            return row
        if silent > SILENT_SECONDS and server.state["role"] != "DOWN":
            return {
                "address": server.address,
                "role": "SILENT",
                "reason": f"no response for {int(silent)} s",
            }
        return server.state

    def _unseen(self, server: ServerMonitor) -> Document | None:
        """Return the row of a server that does not answer, unless it is known to be down."""
        address = server.address
        is_missed = any(one.health and address in one.misses for one in self._servers.values())
        if server.is_observable or is_missed or address in self._seeds:
            return None
        if address in self._catalog.routers and not self._catalog.error:
            role, note = "ROUTER", "it has reported to the config servers within a minute"
        elif self._has_router():
            role, note = "UNKNOWN", server.obstacle or ""
        else:
            role, note = "UNKNOWN", "no other member misses it"
        return {"address": address, "role": role, "reason": relaying.unseen(note)}

    def _sets(self) -> list[Document]:
        """Return the replica sets and single servers with the rows of their members."""
        sets = []
        for group in self._catalog.sets():
            rows = [self._member(address) for address in group["addresses"]]
            sets.append({**group, "members": self._with_lag(rows)})
        if sets:
            return sets
        members = [
            server for server in self._servers.values() if not topology.is_router(server.hello)
        ]
        if not members:
            return []
        name = next(
            (server.hello["setName"] for server in members if "setName" in server.hello), ""
        )
        rows = [self._member(server.address) for server in members]
        return [{"name": name or "server", "role": "", "members": self._with_lag(rows)}]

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
            written = row.pop("written", None)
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
                return {"address": "in the router's process", "role": "PRIMARY", "inside": True}
            return {"address": address, "role": "CONNECTING"}
        row = dict(self._row(server))
        written = server.hello.get("lastWrite", {}).get("lastWriteDate")
        if written is not None and row["role"] in ("PRIMARY", "SECONDARY", "RECOVERING"):
            row["written"] = written.timestamp()
        return row

    # -- the catalog --------------------------------------------------------------------------

    def _read_catalog(self) -> None:
        """Refresh the catalog every second if the deployment has a router."""
        client = self._connect(event_listeners=[self._own_reads])
        while not self._stopping.wait(Step.READ_CATALOG.delay(time.monotonic())):
            if not self._has_router():
                continue
            try:
                self._catalog.refresh(client)
                self._catalog.error = ""
            except PyMongoError as error:
                self._catalog.error = error_summary(error)
            self._catalog.is_read = True
        client.close()

    def _read_health(self) -> None:
        """Refresh a sharded cluster's findings while a page is open."""
        with self._connect() as client:
            while not self._stopping.wait(_HEALTH_SECONDS):
                try:
                    is_wanted = self._has_router() and self._has_viewer()
                    self._health = client.admin.command("psdbHealth") if is_wanted else {}
                except PyMongoError:  # the routers are down
                    self._health = {}

    def _read_balance(self) -> None:
        """Refresh the balancer's report and the data sizes while a page is open."""
        with self._connect(event_listeners=[self._own_reads]) as client:
            seconds = POLL_SECONDS / 4
            while not self._stopping.wait(seconds):
                if not (self._catalog.is_read and self._has_viewer()):
                    seconds = POLL_SECONDS / 4
                    continue
                began = time.monotonic()
                try:
                    namespaces = [row["ns"] for row in self._catalog.chunks]
                    self._balance = read_balance(client, namespaces)
                except PyMongoError:  # the page shows the catalog's error
                    self._balance = None
                share = (time.monotonic() - began) / _BALANCE_SHARE
                seconds = min(max(_BALANCE_SECONDS, share), _BALANCE_SECONDS_MAX)


def _mean(total_micros: float, count: float) -> float | None:
    return round(total_micros / count / 1000, 3) if count > _RATE_MIN else None
