"""The balancer's remaining work and the shards' data sizes, which involve every shard."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.client import topology
from psdb.status import balancing
from psdb_base.documents.values import Document


def read_balance(client: MongoClient[Document], namespaces: list[str]) -> Document:
    """Return the report of `psdb.status.balancing`, with the sizes that the user may read.

    `sizes` has the bytes of all documents by shard. `owned` has those of each sharded collection by
    shard, which are what the balancer compares. Neither includes orphans.
    """
    shards = topology.shards(client)
    owned = {}
    orphaned: Counter[str] = Counter()
    with suppress(OperationFailure):
        for row in client.admin.aggregate([{"$shardedDataDistribution": {}}]) if namespaces else ():
            owned[row["ns"]] = {one["shardName"]: one["ownedSizeBytes"] for one in row["shards"]}
            orphaned.update({one["shardName"]: one["orphanedSizeBytes"] for one in row["shards"]})
    report = balancing.report(client, namespaces, shards)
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
