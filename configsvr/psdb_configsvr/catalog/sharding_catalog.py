"""Registration of shards and databases in the sharding catalog.

The catalog consists of ordinary `config.*` collections on the config server, so its changes are
replicated through the log like any write. The documents have MongoDB's format, which tools such as
`sh.status()` rely on.
"""

from __future__ import annotations

from typing import Final

from bson.binary import Binary
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog.store import CatalogStore
from psdb_wire.connectors import addresses, set_name

CONFIG_SHARD: Final = "config"
INTERNAL_DATABASES: Final = ("admin", "config", "local")


async def ensure_version(store: CatalogStore) -> None:
    """Create `config.version` with a new cluster id, unless it exists."""
    await store.ready("version")
    if store.find("version", 1) is None:
        row = {"_id": 1, "clusterId": store.world.random.object_id()}
        store.write([("version", row)])
        await store.storage.engine.committed(store.storage.engine.log_end)


def existing_shard(store: CatalogStore, host: str, name: str | None) -> Document | None:
    """Return the shard registered for this host, if any.

    Raises IllegalOperation (20) if it is registered under a different name.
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


async def register(
    store: CatalogStore, host: str, name: str | None, engine: Document | None = None
) -> str:
    await store.ready("shards")
    existing = existing_shard(store, host, name)
    if existing is not None:
        return str(existing["_id"])
    taken = {row["_id"] for row in store.documents("shards")}
    if name is None:
        wanted = [set_name(host)] if set_name(host) else []
        wanted += [f"shard{i:04d}" for i in range(10_000)]
        name = next(n for n in wanted if n not in taken)
    elif name in taken:
        raise MongoError(Code.ILLEGAL_OPERATION, f"A shard named {name} already exists")
    store.write(
        [
            (
                "shards",
                {
                    "_id": name,
                    "host": host,
                    "state": 1,
                    "topologyTime": store.clock.tick(),
                    **({} if engine is None else {"engine": engine}),
                },
            )
        ]
    )
    return name


def check_databases(store: CatalogStore, host: str, names: list[str]) -> None:
    """Check that none of a new shard's databases already exists in the cluster."""
    for database in names:
        row = store.find("databases", database)
        if row is not None:
            raise MongoError(
                Code.OPERATION_FAILED,
                f"can't add shard '{host}' because a local database '{database}' exists in "
                f"another {row['primary']}",
            )


async def database(store: CatalogStore, name: str, primary: str | None) -> Document:
    """Return a database's catalog document, creating the database if necessary."""
    row = store.find("databases", name)
    if primary is not None and store.find("shards", primary) is None:
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {primary} not found")
    if row is None:
        row = await create_database(store, name, primary)
    elif primary is not None and row["primary"] != primary:
        raise MongoError(
            Code.NAMESPACE_EXISTS,
            f"database {name} already exists with primary shard {row['primary']}",
        )
    return row


async def create_database(store: CatalogStore, name: str, primary: str | None) -> Document:
    """Create a database. Its primary shard defaults to the one with the fewest databases."""
    if name in INTERNAL_DATABASES:
        raise MongoError(Code.INVALID_OPTIONS, f"Cannot manually create database '{name}'")
    await store.ready("databases")
    existing = store.documents("databases")
    for row in existing:
        if row["_id"] == name:
            return row  # created concurrently
        if row["_id"].lower() == name.lower():
            raise MongoError(
                Code.DATABASE_DIFFER_CASE,
                f"db already exists with different case already have: [{row['_id']}] trying to "
                f"create [{name}]",
            )
    rows = store.shards() if primary is None else store.documents("shards")
    shards = [shard["_id"] for shard in rows if not shard.get("draining")]
    if not shards:
        raise MongoError(Code.SHARD_NOT_FOUND, "No non-draining shard found")
    if primary is None:
        load = dict.fromkeys(shards, 0)
        for row in existing:
            if row["primary"] in load:
                load[row["primary"]] += 1
        primary = min(shards, key=lambda shard: load[shard])
    elif primary not in shards:
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {primary} not found")
    timestamp: Timestamp = store.clock.tick()
    row = {
        "_id": name,
        "primary": primary,
        "version": {
            "uuid": Binary(store.world.random.uuid(), 4),
            "timestamp": timestamp,
            "lastMod": 1,
        },
    }
    store.write([("databases", row)])
    return row
