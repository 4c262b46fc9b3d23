"""The balancer's remaining work and the shards' data sizes, which involve every shard."""

from __future__ import annotations

from collections import Counter, deque
from contextlib import suppress
from typing import Final

from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.client import topology
from psdb.status import balancing
from psdb_base.documents.values import Document

_PAUSE_SECONDS: Final = 2.0
_PAUSE_SECONDS_MAX: Final = 30.0
_SHARE: Final = 0.05
"""Between these two pauses, reading the balance takes this share of the time."""
_DURATIONS_KEPT: Final = 5


class Pace:
    """When the balance is read, in monotonic seconds.

    The cost of a read is taken to be the shortest recent duration, because a longer one has waited
    for busy shards, which is when the figures change fastest. After a change of the catalog, a read
    may come early, and later ones make up for it.
    """

    def __init__(self) -> None:
        self._durations: deque[float] = deque(maxlen=_DURATIONS_KEPT)
        self._earliest = self._due = 0.0

    def record(self, began: float, ended: float, *, has_failed: bool) -> None:
        if not has_failed:  # otherwise the time was spent waiting
            self._durations.append(ended - began)
        pause = 0 if has_failed else min(min(self._durations) / _SHARE, _PAUSE_SECONDS_MAX)
        soonest = ended + _PAUSE_SECONDS
        self._due = soonest if pause <= _PAUSE_SECONDS else max(self._due, ended) + pause
        self._earliest = max(soonest, self._due - 2 * _PAUSE_SECONDS_MAX)

    def is_due(self, now: float, *, is_outdated: bool) -> bool:
        return now >= (self._earliest if is_outdated else self._due)


def read_balance(client: MongoClient[Document], namespaces: list[str]) -> Document:
    """Return the report of `psdb.status.balancing`, with the sizes that the user may read.

    `sizes` has the bytes of all documents by shard. `owned` has those of each sharded collection by
    shard, which are what the balancer compares. Neither includes orphans.
    """
    shards = topology.shards(client)
    owned = {}
    orphaned: Counter[str] = Counter()
    with suppress(OperationFailure):
        stage: Document = {"$shardedDataDistribution": {}}
        for row in client.admin.aggregate([stage], batchSize=10_000) if namespaces else ():
            owned[row["ns"]] = {one["shardName"]: one["ownedSizeBytes"] for one in row["shards"]}
            orphaned.update({one["shardName"]: one["orphanedSizeBytes"] for one in row["shards"]})
    report = balancing.report(client, namespaces, shards, with_moves=False)
    sizes = {name: max(0, size - orphaned[name]) for name, size in _sizes(client, shards).items()}
    return report | {"sizes": sizes, "owned": owned}


def _sizes(client: MongoClient[Document], shards: list[topology.ServerGroup]) -> dict[str, int]:
    """Sum `dbStats`. The sizes of `listDatabases` lack all writes since the last checkpoint."""
    sizes = Counter({shard.name: 0 for shard in shards})
    # The keys of `raw` are names or connection strings.
    names = {key: one.name for one in shards for key in (one.set_name, *one.addresses, one.name)}
    try:
        for name in set(client.list_database_names()) - {"admin", "config", "local"}:
            for host, part in client[name].command("dbStats").get("raw", {}).items():
                sizes[names.get(host.partition("/")[0], host)] += int(part["dataSize"])
    except OperationFailure:  # a partial sum would mislead
        return {}
    return sizes
