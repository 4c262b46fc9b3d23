"""The results of `$listClusterCatalog`: each collection's options and its placement."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_router.catalog.routing_table import RoutingTable
from psdb_server.peers.shards import RunCommand

_CHUNK_MEGABYTES: Final = 128


async def _rows(run: RunCommand, db: str, command: Document) -> list[Document]:
    cursor = (await run(db, command))["cursor"]
    rows: list[Document] = cursor["firstBatch"]
    while cursor["id"]:
        get_more = {"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2]}
        cursor = (await run(db, get_more))["cursor"]
        rows += cursor["nextBatch"]
    return rows


async def cluster_catalog(routing: RoutingTable, db: str, spec: Document) -> list[Document]:
    """Return a row for each collection of a database, or of the cluster if `db` is `admin`."""
    config = routing.config.from_primary
    tracked = {row["_id"]: row for row in await _rows(config, "config", {"find": "collections"})}
    primaries = {"admin": "config", "config": "config"} | {
        row["_id"]: row["primary"] for row in await _rows(config, "config", {"find": "databases"})
    }
    rows = []
    for name in sorted(primaries.keys() if db == "admin" else primaries.keys() & {db}):
        primary = (await routing.primary_target(name, create=False)).channel
        for row in await _rows(primary.command, name, {"listCollections": 1}):
            ns = f"{name}.{row.pop('name')}"
            placement = await _placement(config, tracked.get(ns), primaries[name], spec)
            rows.append({"ns": ns, "db": name, **row, **placement})
    return rows


async def _placement(
    config: RunCommand, row: Document | None, primary: str, spec: Document
) -> Document:
    """Return the sharding fields of a collection's row that the stage's options request."""
    fields: Document = {"sharded": False}
    if row is not None and not row.get("unsplittable"):
        fields = {"sharded": True, "shardKey": row["key"]}
        if spec.get("balancingConfiguration"):
            fields |= await _balancing(config, row)
    if spec.get("tracked"):
        fields["tracked"] = row is not None
    if spec.get("shards"):
        fields["shards"] = [primary]
        if row is not None:
            owners = {"distinct": "chunks", "key": "shard", "query": {"uuid": row["uuid"]}}
            fields["shards"] = (await config("config", owners))["values"]
    return fields


async def _balancing(config: RunCommand, row: Document) -> Document:
    reasons = {
        "enableBalancing": not row.get("noBalance"),
        "allowMigrations": row.get("permitMigrations", True),
    }
    settings = await _rows(config, "config", {"find": "settings", "filter": {"_id": "chunksize"}})
    default_size = settings[0].get("value") if settings else _CHUNK_MEGABYTES
    return {
        "balancingEnabled": all(reasons.values()),
        "balancingEnabledReason": reasons,
        "autoMergingEnabled": row.get("enableAutoMerge", True),
        "chunkSize": row.get("maxChunkSizeBytes", 0) / 2**20 or default_size,
    }
