"""The balancer's remaining work and the shards' data sizes, which involve every shard."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.tools import balancing, topology
from psdb_base.documents.values import Document


def read_balance(client: MongoClient[Document], namespaces: list[str]) -> Document:
    """Return the report of `psdb.tools.balancing`, with the sizes that the user may read.

    `onDisk` has the bytes of all databases by shard. `owned` has those of each sharded collection's
    documents by shard, which are what the balancer compares.
    """
    on_disk: Counter[str] = Counter()
    owned = {}
    with suppress(OperationFailure):
        for database in client.admin.command("listDatabases")["databases"]:
            on_disk.update(database.get("shards", {}))
    with suppress(OperationFailure):
        for row in client.admin.aggregate([{"$shardedDataDistribution": {}}]) if namespaces else ():
            owned[row["ns"]] = {one["shardName"]: one["ownedSizeBytes"] for one in row["shards"]}
    report = balancing.report(client, namespaces, topology.shards(client))
    return report | {"onDisk": dict(on_disk), "owned": owned}
