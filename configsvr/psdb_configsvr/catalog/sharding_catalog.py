"""Registration of shards and databases in the sharding catalog.

The catalog consists of ordinary `config.*` collections on the config server, so its changes are
replicated through the log like any write. The documents have MongoDB's format, which tools such as
`sh.status()` rely on.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from itertools import chain, count
from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_wire.connectors import addresses, set_name

CONFIG_SHARD: Final = "config"
INTERNAL_DATABASES: Final = ("admin", "config", "local")
_DATABASE_BYTES: Final = 16 * 1024
"""The size that an empty database counts for, so that databases without data yet are spread."""
_SIZE_SECONDS: Final = 1.0
_FULL: Final = 2.0**60


async def ensure_version(store: CatalogStore) -> None:
    """Create `config.version` with a new cluster id, unless it exists."""
    await store.ready("version")
    if store.find("version", 1) is None:
        row = {"_id": 1, "clusterId": store.world.random.object_id()}
        store.write([("version", row)])
        await store.storage.engine.committed(store.storage.engine.log_end)


def existing_shard(store: CatalogStore, host: str, name: str | None) -> Document | None:
    """Return the shard registered for this host, if any.

    Raises IllegalOperation (20) if it is registered under a different name, or if another replica
    set of the same name is a shard.
    """
    for row in store.documents("shards"):
        registered: str = row["host"]
        same = set_name(host) and set_name(host) == set_name(registered)
        if not same and host != registered:
            continue
        if name not in (None, row["_id"]):
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                f"A shard already exists containing the replica set '{set_name(host) or host}'",
            )
        if set(addresses(host)).isdisjoint(addresses(registered)):
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                f"A shard named {row['_id']} containing the replica set '{set_name(host)}' already "
                "exists",
            )
        return row
    return None


def check_new_servers(store: CatalogStore, host: str) -> None:
    """Check that no server of a new shard belongs to an existing shard."""
    for row in store.documents("shards"):
        for address in addresses(host):
            # All in-process servers share port 0, so it identifies none of them.
            if address in addresses(row["host"]) and not address.endswith(":0"):
                raise MongoError(
                    Code.ILLEGAL_OPERATION,
                    f"'{address}' is already a member of the existing shard '{row['host']}' "
                    f"({row['_id']}).",
                )


def new_shard_name(store: CatalogStore, host: str, name: str | None) -> str:
    """Return the name for a new shard. Raises IllegalOperation (20) if the given one is taken."""
    taken = {row["_id"] for row in store.documents("shards")}
    if name in taken:
        raise MongoError(Code.ILLEGAL_OPERATION, f"A shard named {name} already exists")
    wanted = chain([name or set_name(host)], (f"shard{number:04d}" for number in count()))
    return next(each for each in wanted if each and each not in taken)


def new_shard_row(store: CatalogStore, name: str, host: str, engine: Document | None) -> Document:
    row: Document = {"_id": name, "host": host, "state": 1, "topologyTime": store.clock.tick()}
    return row if engine is None else {**row, "engine": engine}


async def register(store: CatalogStore, host: str, name: str | None) -> str:
    """Register a shard that has no databases, unless it is registered."""
    await store.ready("shards")
    existing = existing_shard(store, host, name)
    if existing is not None:
        return str(existing["_id"])
    name = new_shard_name(store, host, name)
    store.write([("shards", new_shard_row(store, name, host, None))])
    return name


def check_databases(store: CatalogStore, host: str, names: list[str]) -> None:
    """Check that none of a new shard's databases already exists in the cluster."""
    for database in names:
        row = find_database(store, database)
        if row is not None:
            raise MongoError(
                Code.OPERATION_FAILED,
                f"can't add shard '{host}' because a local database '{database}' exists in "
                f"another {row['primary']}",
            )


def find_database(store: CatalogStore, name: str) -> Document | None:
    """Return a database's document. Raises DatabaseDifferCase (13297) for a similar name."""
    found = store.find("databases", name)
    for row in store.unordered("databases") if found is None else ():
        if row["_id"].lower() == name.lower():
            raise MongoError(
                Code.DATABASE_DIFFER_CASE,
                f"db already exists with different case already have: [{row['_id']}] trying to "
                f"create [{name}]",
            )
    return found


def new_database_row(store: CatalogStore, name: str, primary: str) -> Document:
    uuid = Binary(store.world.random.uuid(), 4)
    version = {"uuid": uuid, "timestamp": store.clock.tick(), "lastMod": 1}
    return {"_id": name, "primary": primary, "version": version}


async def database(cluster: ClusterContext, name: str, primary: str | None) -> Document:
    """Return a database's catalog document, creating the database if necessary."""
    store = cluster.store
    row = store.find("databases", name)
    if primary is not None and store.find("shards", primary) is None:
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {primary} not found")
    if row is None:
        row = await create_database(cluster, name, primary)
    if primary is not None and row["primary"] != primary:
        raise MongoError(
            Code.NAMESPACE_EXISTS,
            f"database {name} already exists with primary shard {row['primary']}",
        )
    return row


async def create_database(cluster: ClusterContext, name: str, primary: str | None) -> Document:
    """Create a database. Its primary shard defaults to the one with the least data."""
    store = cluster.store
    if name in INTERNAL_DATABASES:
        raise MongoError(Code.INVALID_OPTIONS, f"Cannot manually create database '{name}'")
    sizes = await _data_sizes(cluster) if primary is None else {}
    await store.ready("databases")
    if (row := find_database(store, name)) is not None:
        return row  # created concurrently
    rows = store.shards() if primary is None else store.documents("shards")
    shards = [shard["_id"] for shard in rows if not shard.get("draining")]
    if not shards:
        raise MongoError(Code.SHARD_NOT_FOUND, "No non-draining shard found")
    if primary is None:
        counts = Counter(row["primary"] for row in store.unordered("databases"))
        primary = min(shards, key=lambda one: sizes.get(one, 0) + counts[one] * _DATABASE_BYTES)
    elif primary not in shards:
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {primary} not found")
    row = new_database_row(store, name, primary)
    store.write([("databases", row)])
    return row


async def _data_sizes(cluster: ClusterContext) -> dict[str, float]:
    """Return the data size of each shard, if there is a choice. A silent shard counts as full."""

    async def size_of(row: Document) -> float:
        try:
            async with asyncio.timeout(_SIZE_SECONDS):
                reply = await cluster.peers.hand_over(row["host"], {"_shardsvrDataSize": 1})
        except MongoError, TimeoutError:
            return _FULL
        return float(reply["size"])

    rows = [row for row in cluster.store.shards() if not row.get("draining")]
    if len(rows) < 2:
        return {}
    sizes = await asyncio.gather(*map(size_of, rows))
    return {row["_id"]: size for row, size in zip(rows, sizes, strict=True)}
