"""The dashboard's copy of the sharding catalog: shards, routers and chunk placement."""

from __future__ import annotations

from typing import Any, Final

from bson import json_util
from bson.datetime_ms import DatetimeMS
from pymongo import DESCENDING, MongoClient
from pymongo.database import Database

from psdb.client import topology
from psdb.dashboard.monitoring.timeline import event
from psdb.status.balancing import bound
from psdb_base.documents.values import Document

COLLECTIONS_MAX: Final = 50
CHUNKS_MAX: Final = 2000
"""The limit per collection. The page cannot draw more chunks distinguishably."""
_MOVES_MAX: Final = 50
_MOVES: Final = {"moveChunk.commit": "moved", "moveChunk.error": "failed to move"}
_RELAXED: Final = json_util.RELAXED_JSON_OPTIONS


class Catalog:
    """The catalog as last read from the config servers.

    Attributes:
        shards: Each shard's name and member addresses.
        config: The config servers' addresses.
        routers: The routers that pinged the config servers recently.
        chunks: The sharded collections, with their chunks in shard key order.
        zones: The zone ranges of all collections.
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
        self.moves: list[Document] = []
        self.error = ""
        self.is_read = False
        self._chunk_cache: dict[Any, tuple[Any, Document]] = {}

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
        """Read the catalog. Chunks are read only for collections whose version has changed."""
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
        if config_servers := topology.config_servers(client):
            self.config = config_servers.addresses
        rows = config["collections"].find({"uuid": {"$exists": True}}).sort("_id")
        cache = {}
        for row in rows.limit(COLLECTIONS_MAX):
            newest = config["chunks"].find_one({"uuid": row["uuid"]}, sort=[("lastmod", -1)])
            version = newest and (newest["_id"], newest["lastmod"])
            cached = self._chunk_cache.get(row["uuid"])
            if cached is None or cached[0] != version:
                cached = version, _chunks(config, row)
            cache[row["uuid"]] = cached
        self._chunk_cache = cache
        self.chunks = [chunks for _version, chunks in cache.values()]
        tags = config["tags"].find().sort([("ns", 1), ("min", 1)]).limit(CHUNKS_MAX)
        self.zones = [_zone_range(tag) for tag in tags]
        changes = config["changelog"].find({"what": {"$in": list(_MOVES)}})
        self.moves = [_move(row) for row in changes.sort("$natural", DESCENDING).limit(_MOVES_MAX)]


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


def _chunks(config: Database[Document], row: Document) -> Document:
    """Return a collection's chunks as the page draws them."""
    chunks = config["chunks"].find({"uuid": row["uuid"]}).sort("min", 1).limit(CHUNKS_MAX)
    return {
        "ns": row["_id"],
        "key": json_util.dumps(row["key"], json_options=_RELAXED),
        "chunks": [
            {"shard": chunk["shard"], "min": bound(chunk["min"]), "max": bound(chunk["max"])}
            for chunk in chunks
        ],
    }
