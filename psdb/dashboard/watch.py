"""What is known of a whole cluster, put together anew every second for all pages that look on."""

from __future__ import annotations

import threading
import time
from collections import deque
from itertools import islice
from typing import Any, Final

from pymongo import MongoClient, ReadPreference
from pymongo.errors import PyMongoError

from psdb.dashboard.catalog import Catalog
from psdb.dashboard.server_watch import APP_NAME, KINDS, LOOK_SECONDS, OwnReads, ServerWatch
from psdb_base.values import Document

KEPT: Final = 300
"""Points of the charts, one a second."""
SILENT_SECONDS: Final = 4.0
_ASK_MS: Final = 3000
_LEAST: Final = 0.5
"""Fewer reads or writes a second have no mean worth showing."""
_SUMMED: Final = (*KINDS, "command", "reads", "writes", "readMicros", "writeMicros")
_LOOKED_AT_SECONDS: Final = 15.0


class Watch:
    """A cluster, as one user sees it.

    Args:
        seeds: The servers that the user named.
        login: As whom to ask, and how connections are encrypted, as arguments for clients.

    Attributes:
        client: For what the page asks beside: data, plans.
        locked: Whether the servers ask for a login.

    """

    def __init__(self, seeds: list[str], login: Document) -> None:
        self._login = login
        self._seeds = seeds
        self.client = self._connect()
        self._own = OwnReads()
        self._servers = {seed: ServerWatch(seed, login, self._own) for seed in seeds}
        self._catalog = Catalog()
        self._behind: dict[str, float | None] = {}
        self._points: deque[Document] = deque(maxlen=KEPT)
        self._state: Document = {}
        self._tick = 0
        self._ticked = threading.Condition()
        self._looked_at = 0.0
        self._stopping = threading.Event()
        threading.Thread(target=self._read_catalog, name="catalogue", daemon=True).start()
        threading.Thread(target=self._run, name="ticks", daemon=True).start()

    def _connect(self, **more: Any) -> MongoClient[Document]:
        return MongoClient(
            self._seeds,
            appname=APP_NAME,
            serverSelectionTimeoutMS=_ASK_MS,
            **{**self._login, **more},
        )

    def _watch(self, address: str) -> ServerWatch:
        return ServerWatch(address, self._login, self._own)

    @property
    def locked(self) -> bool:
        """Whether a server that answers asks for a login."""
        for seed in self._seeds:
            self._servers[seed].looked.wait(_ASK_MS / 1000)
        return any(one.locked for one in self._clients_use())

    def stop(self) -> None:
        """Look no more."""
        self._stopping.set()
        for server in list(self._servers.values()):
            server.stop()
        self.client.close()

    def command_on(self, address: str, command: Document) -> None:
        """Run a command on the server that an operation was seen on."""
        if address not in self._servers:
            raise ValueError(f"{address} is no server of this cluster")
        client: MongoClient[Document] = MongoClient(
            f"mongodb://{address}/",
            directConnection=True,
            appname=APP_NAME,
            serverSelectionTimeoutMS=_ASK_MS,
            **self._login,
        )
        with client:
            client.admin.command(command)

    def news(self, after: int, seconds: float) -> Document:
        """Wait for a state newer than a tick; return it with the points since then."""
        self._looked_at = time.monotonic()
        with self._ticked:
            self._ticked.wait_for(lambda: self._tick > after, seconds)
            missed = self._tick - after
            if not 0 <= missed <= KEPT:
                missed = KEPT
            points = list(islice(reversed(self._points), missed))[::-1]
            return {**self._state, "tick": self._tick, "points": points}

    # -- every second ---------------------------------------------------------------------------

    def _run(self) -> None:
        while not self._stopping.wait(LOOK_SECONDS / 2 if self._tick < 4 else LOOK_SECONDS):
            self._follow_members()
            looked_at = time.monotonic() - self._looked_at < _LOOKED_AT_SECONDS
            self._want_operations(wanted=looked_at)
            state, point = self._put_together(), self._point()
            with self._ticked:
                self._state = state
                self._points.append(point)
                self._tick += 1
                self._ticked.notify_all()

    def _follow_members(self) -> None:
        """Watch the servers that there are now, each under one of its names."""
        wanted = dict.fromkeys(self._catalog.addresses())
        known = {one.name for one in self._servers.values() if one.answered}
        for seed in self._seeds:
            server = self._servers[seed]
            wanted.update(dict.fromkeys(server.hello.get("hosts", ())))
        for router in self._catalog.routers:
            if router not in known:
                wanted[router] = None
        me = {self._servers[seed].hello.get("me", seed) for seed in self._seeds}
        for address in wanted:
            if address not in self._servers and address not in me:
                self._servers = {**self._servers, address: self._watch(address)}
        for address in [one for one in self._servers if one not in self._seeds]:
            if address not in wanted and address not in self._catalog.routers:
                self._servers[address].stop()
                self._servers = {k: v for k, v in self._servers.items() if k != address}

    def _clients_use(self) -> list[ServerWatch]:
        """Return the servers that clients send their commands to."""
        servers = list(self._servers.values())
        routers = [one for one in servers if one.hello.get("msg") == "isdbgrid"]
        return routers or servers

    def _want_operations(self, *, wanted: bool) -> None:
        """Ask one router, which knows of all shards, or each member of a set for what runs."""
        front = [one for one in self._clients_use() if one.state["role"] != "DOWN"]
        if front and front[0].hello.get("msg") == "isdbgrid":
            front = front[:1]
        for server in self._servers.values():
            if not wanted or server not in front:
                server.operations = None
            elif server.operations is None:
                server.operations = []

    def _point(self) -> Document:
        total = dict.fromkeys(_SUMMED, 0.0)
        for server in self._clients_use():
            for name, rate in server.rates.items():
                total[name] += rate
        point: Document = {name: round(total[name], 1) for name in (*KINDS, "command")}
        point["readMs"] = _mean(total["readMicros"], total["reads"])
        point["writeMs"] = _mean(total["writeMicros"], total["writes"])
        return point

    def _put_together(self) -> Document:
        servers = self._servers.values()
        slow = sorted(
            (row for one in servers for row in tuple(one.slow)), key=lambda row: str(row["at"])
        )
        return {
            "sets": self._sets(),
            "routers": [
                self._row(one)
                for one in servers
                if one.hello.get("msg") == "isdbgrid" or one.address in self._catalog.routers
            ],
            "chunks": self._catalog.chunks,
            "shards": [row["name"] for row in self._catalog.shards],
            "catalogError": self._catalog.error,
            "slow": slow[-100:][::-1],
            "operations": sorted(
                (row for one in servers for row in one.operations or ()), key=lambda row: -row["ms"]
            )[:100],
        }

    def _row(self, server: ServerWatch) -> Document:
        """Return a server's row; one that has said nothing for long is no longer what it was."""
        silent = time.monotonic() - server.answered
        if silent > SILENT_SECONDS and server.state["role"] != "DOWN":
            return {
                "address": server.address,
                "role": "SILENT",
                "reason": f"no answer for {int(silent)} s",
            }
        return server.state

    def _sets(self) -> list[Document]:
        """Return the replica sets and single servers with the rows of their members."""
        sets = []
        for found in self._catalog.sets():
            rows = [self._member(address) for address in found["addresses"]]
            sets.append({**found, "members": self._with_lag(rows)})
        if sets:
            return sets
        alone = [one for one in self._servers.values() if one.hello.get("msg") != "isdbgrid"]
        if not alone:
            return []
        name = next((one.hello["setName"] for one in alone if "setName" in one.hello), "")
        rows = [self._member(one.address) for one in alone]
        return [{"name": name or "server", "role": "", "members": self._with_lag(rows)}]

    def _with_lag(self, rows: list[Document]) -> list[Document]:
        """Say of each member how far it is behind the primary.

        Behind is who has not moved since the last look: the first write after a quiet hour makes
        nobody an hour late.
        """
        newest: Any = max(
            (row["written"] for row in rows if row["role"] == "PRIMARY" and "written" in row),
            default=None,
        )
        for row in rows:
            written = row.pop("written", None)
            if newest is not None and written is not None and row["role"] != "PRIMARY":
                stays = written < newest and self._behind.get(row["address"]) == written
                row["lagSeconds"] = round(newest - written, 1) if stays else 0.0
                self._behind[row["address"]] = written if written < newest else None
        return rows

    def _member(self, address: str) -> Document:
        server = self._servers.get(address)
        if server is None:
            inside = address.startswith(Catalog.IN_PROCESS)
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
        """Read where the chunks are, where there is a router."""
        client = self._connect(event_listeners=[self._own])
        config = client.get_database("config", read_preference=ReadPreference.SECONDARY_PREFERRED)
        while not self._stopping.wait(LOOK_SECONDS):
            if not any(one.hello.get("msg") == "isdbgrid" for one in self._servers.values()):
                continue
            try:
                self._catalog.read(config)
                self._catalog.error = ""
            except PyMongoError as error:
                self._catalog.error = str(error).split(", full error:", 1)[0]
        client.close()


def _mean(total_micros: float, count: float) -> float | None:
    return round(total_micros / count / 1000, 3) if count > _LEAST else None
