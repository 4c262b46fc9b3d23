"""The chunks of one sharded collection, which are read incrementally, as a router reads them."""

from __future__ import annotations

import math
from collections import Counter
from typing import Any, Final

import bson
from bson import MaxKey, Timestamp, json_util
from pymongo.database import Database

from psdb.status.balancing import bound
from psdb_base.documents.values import Document

SEGMENTS_MAX: Final = 400
"""The page cannot draw more chunks distinguishably."""
_BATCH: Final = 10_000
_FIELDS: Final = {"_id": 0, "min": 1, "max": 1, "shard": 1, "lastmod": 1}


class Placement:
    """The chunks of the collection that a document of `config.collections` describes.

    Attributes:
        picture: The number of chunks by shard, and every `step`th chunk in shard key order. It is
            empty until the first refresh.
    """

    def __init__(self, row: Document) -> None:
        self.picture: Document = {}
        self._row = row
        self._chunks: list[Document] = []
        self._version = Timestamp(0, 0)

    def is_of(self, row: Document) -> bool:
        """Return whether a collection is still the same, with the same shard key."""
        return all(self._row.get(name) == row.get(name) for name in ("uuid", "timestamp", "key"))

    def refresh(self, config: Database[Document]) -> None:
        chunks, of_collection = config["chunks"], {"uuid": self._row["uuid"]}
        current = None
        if self._chunks:
            newer = of_collection | {"lastmod": {"$gt": self._version}}
            if not (changed := list(chunks.find(newer, _FIELDS, batch_size=_BATCH))):
                return
            current = _linked([*self._chunks, *changed])
        self._chunks = current or list(
            chunks.find(of_collection, _FIELDS, batch_size=_BATCH).sort("min")
        )
        self._version = max((chunk["lastmod"] for chunk in self._chunks), default=self._version)
        step = max(1, math.ceil(len(self._chunks) / SEGMENTS_MAX))
        self.picture = {
            "ns": self._row["_id"],
            "key": json_util.dumps(self._row["key"], json_options=json_util.RELAXED_JSON_OPTIONS),
            "counts": Counter(chunk["shard"] for chunk in self._chunks),
            "step": step,
            "chunks": [
                {"shard": chunk["shard"], "min": bound(chunk["min"]), "max": bound(chunk["max"])}
                for chunk in self._chunks[::step]
            ],
        }


def _linked(chunks: list[Document]) -> list[Document] | None:
    """Follow the bounds from the first chunk to the last, or return None if they have a gap.

    A later chunk replaces one with the same lower bound, and those that it covers are skipped.
    """
    by_min = {bson.encode(chunk["min"]): chunk for chunk in chunks}
    found, key = [], chunks[0]["min"]
    while not _is_end(key):
        if (chunk := by_min.pop(bson.encode(key), None)) is None:
            return None
        found.append(chunk)
        key = chunk["max"]
    return found


def _is_end(key: dict[str, Any]) -> bool:
    return all(isinstance(value, MaxKey) for value in key.values())
