"""The catalog of a sharded cluster: shards, routers, and which chunk is where."""

from __future__ import annotations

from typing import Any, Final

from bson import json_util
from pymongo import DESCENDING
from pymongo.database import Database

from psdb_base.values import Document

COLLECTIONS_MAX: Final = 50
CHUNKS_MAX: Final = 2000
"""Of one collection; a picture of more shows nothing more."""
_ROUTER_SECONDS: Final = 60
_NAMES: Final = json_util.RELAXED_JSON_OPTIONS


class Catalog:
    """What the config servers say.

    Attributes:
        shards: Name, and the addresses of the members.
        config: The addresses of the config servers.
        routers: Those that reported themselves lately.
        chunks: Collections with their chunks in the order of the key.
        error: Why nothing newer is known, "" where all is well.

    """

    IN_PROCESS: Final = "in-process:"

    def __init__(self) -> None:
        self.shards: list[Document] = []
        self.config: list[str] = []
        self.routers: list[str] = []
        self.chunks: list[Document] = []
        self.error = ""
        self._read: dict[Any, tuple[Any, Document]] = {}

    def addresses(self) -> list[str]:
        """Return where the members of all sets are."""
        found = [*self.config, *(one for row in self.shards for one in row["addresses"])]
        return [one for one in found if not one.startswith(self.IN_PROCESS)]

    def sets(self) -> list[Document]:
        """Return the shards and the config servers, each with addresses."""
        if not self.shards:
            return []
        return [*self.shards, {"name": "config", "role": "config", "addresses": self.config}]

    def read(self, config: Database[Document]) -> None:
        """Look at the catalog; chunks only where something has moved."""
        self.shards = [
            {
                "name": row["_id"],
                "role": "shard",
                "draining": bool(row.get("draining")),
                "addresses": row["host"].rpartition("/")[2].split(","),
            }
            for row in config["shards"].find().sort("_id")
        ]
        latest = list(config["mongos"].find({}, {"ping": 1}).sort("ping", DESCENDING).limit(50))
        self.routers = sorted(
            row["_id"]
            for row in latest
            if (latest[0]["ping"] - row["ping"]).total_seconds() < _ROUTER_SECONDS
        )
        shards = config.client.admin.command("getShardMap")["map"]
        self.config = shards.get("config", "").rpartition("/")[2].split(",")
        rows = config["collections"].find({"uuid": {"$exists": True}}).sort("_id")
        read = {}
        for row in rows.limit(COLLECTIONS_MAX):
            newest = config["chunks"].find_one({"uuid": row["uuid"]}, sort=[("lastmod", -1)])
            mark = newest and (newest["_id"], newest["lastmod"])
            known = self._read.get(row["uuid"])
            if known is None or known[0] != mark:
                known = mark, _chunks(config, row)
            read[row["uuid"]] = known
        self._read = read
        self.chunks = [found for _mark, found in read.values()]


def _chunks(config: Database[Document], row: Document) -> Document:
    """Return a collection's chunks as the page draws them."""
    chunks = config["chunks"].find({"uuid": row["uuid"]}).sort("min", 1).limit(CHUNKS_MAX)
    return {
        "ns": row["_id"],
        "key": json_util.dumps(row["key"], json_options=_NAMES),
        "chunks": [
            {"shard": one["shard"], "min": _bound(one["min"]), "max": _bound(one["max"])}
            for one in chunks
        ],
    }


def _bound(key: Document) -> str:
    text = json_util.dumps(list(key.values()), json_options=_NAMES)
    return text.replace('{"$minKey": 1}', "−∞").replace('{"$maxKey": 1}', "∞")[1:-1]
