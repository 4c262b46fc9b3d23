"""The dashboard's copy of the sharding catalog: shards, routers and chunk placement.

A refresh must not cost a query for each collection. It reads the chunks of those that the changelog
names, and of a few others in turn, because a failover can lose an entry of the changelog.
"""

from __future__ import annotations

from collections import deque
from itertools import count, takewhile
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from pymongo import DESCENDING, MongoClient
from pymongo.database import Database

from psdb.client import topology
from psdb.dashboard.monitoring.placement import Placement
from psdb.dashboard.monitoring.timeline import EVENTS_KEPT, event
from psdb.status.balancing import bound
from psdb_base.documents.values import Document

ZONES_MAX: Final = 2000
_CHECKED_IN_TURN: Final = 5
"""The collections whose chunks each refresh checks, although the changelog does not name them."""
_CONFIG_EVERY: Final = 5
"""The addresses of the config servers cost two requests, and rarely change."""
_MOVES: Final = {"moveChunk.commit": "moved", "moveChunk.error": "failed to move"}


class Catalog:
    """The catalog as last read from the config servers.

    Attributes:
        shards: Each shard's name and member addresses.
        config: The config servers' addresses.
        routers: The routers that pinged the config servers recently.
        chunks: The `Placement.picture` of each sharded collection.
        zones: The first `ZONES_MAX` zone ranges, and `more_zones` whether there are others.
        changes: The number of refreshes that have found other shards, chunks or zones.
        moves: The latest chunk moves, as timeline events.
        error: The error of the last refresh, or "" if it succeeded.
        is_read: Whether a refresh has ended, with or without an error.
    """

    def __init__(self) -> None:
        self.shards: list[Document] = []
        self.config: list[str] = []
        self.routers: list[str] = []
        self.chunks: list[Document] = []
        self.zones: list[Document] = []
        self.more_zones = False
        self.changes = 0
        self.moves: list[Document] = []
        self.error = ""
        self.is_read = False
        self._placements: dict[str, Placement] = {}
        self._turns: deque[str] = deque()
        self._last_logged: Any = None
        self._refreshes = count()

    def addresses(self) -> list[str]:
        """Return the network addresses of all shard members and config servers."""
        hosts = [*self.config, *(host for shard in self.shards for host in shard["addresses"])]
        return [host for host in hosts if not host.startswith(topology.IN_PROCESS)]

    def sets(self) -> list[Document]:
        """Return the shards and the config servers, each with addresses."""
        if not self.shards or not self.config:
            return self.shards
        return [*self.shards, {"name": "config", "role": "config", "addresses": self.config}]

    def refresh(self, client: MongoClient[Document]) -> None:
        before = self.shards, self.chunks, self.zones
        config = topology.config_database(client)
        self.shards = [
            {
                "name": shard.name,
                "role": "shard",
                "draining": shard.draining,
                "zones": shard.zones,
                "addresses": shard.addresses,
            }
            for shard in topology.shards(client)
        ]
        self.routers = [row["_id"] for row in topology.routers(client)]
        is_due = next(self._refreshes) % _CONFIG_EVERY == 0 or not self.config
        if is_due and (config_servers := topology.config_servers(client)):
            self.config = config_servers.addresses
        self._read_chunks(config)
        tags = list(config["tags"].find().sort([("ns", 1), ("min", 1)]).limit(ZONES_MAX + 1))
        self.zones, self.more_zones = (
            list(map(_zone_range, tags[:ZONES_MAX])),
            len(tags) > ZONES_MAX,
        )
        self.changes += before != (self.shards, self.chunks, self.zones)

    def _read_chunks(self, config: Database[Document]) -> None:
        logged = self._new_changes(config)
        is_incomplete = len(logged) == EVENTS_KEPT
        due = {entry.get("ns") for entry in logged}
        self._turns = self._turns or deque(self._placements)
        due |= {self._turns.popleft() for _ in range(min(_CHECKED_IN_TURN, len(self._turns)))}
        sharded = {"uuid": {"$exists": True}, "unsplittable": {"$ne": True}}
        placements = {}
        for row in config["collections"].find(sharded, batch_size=10_000).sort("_id"):
            placement = self._placements.get(row["_id"])
            if placement is None or not placement.is_of(row):
                placement = Placement(row)
            if is_incomplete or row["_id"] in due or not placement.picture:
                placement.refresh(config)
            placements[row["_id"]] = placement
        self._placements = placements
        self.chunks = [placement.picture for placement in placements.values()]
        if is_incomplete or any(entry["what"] in _MOVES for entry in logged):
            moves = config["changelog"].find({"what": {"$in": list(_MOVES)}})
            self.moves = list(map(_move, moves.sort("$natural", DESCENDING).limit(EVENTS_KEPT)))
        if logged:
            self._last_logged = logged[0]["_id"]

    def _new_changes(self, config: Database[Document]) -> list[Document]:
        """Return the latest entries of the changelog that the last refresh has not seen."""

        def unseen(limit: int) -> list[Document]:
            entries = config["changelog"].find().sort("$natural", DESCENDING).limit(limit)
            return list(takewhile(lambda entry: entry["_id"] != self._last_logged, list(entries)))

        return unseen(1) and unseen(EVENTS_KEPT)


def _zone_range(tag: Document) -> Document:
    return {"ns": tag["ns"], "zone": tag["tag"], "min": bound(tag["min"]), "max": bound(tag["max"])}


def _move(change: Document) -> Document:
    details = change["details"]
    text = (
        f"{change['ns']}: the chunk from {bound(details['min'])} up to {bound(details['max'])} "
        f"{_MOVES[change['what']]} from {details['from']} to {details['to']}"
    )
    if "errmsg" in details:
        text += f": {details['errmsg']}"
    return event(int(DatetimeMS(change["time"])), "migration", text)
