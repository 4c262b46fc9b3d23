"""`checkMetadataConsistency`: faults in the catalog, and differences between shards."""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

from psdb_base.collection_definitions import changed_fields
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_router.server import Router
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.first_batch import listing
from psdb_server.peers.shards import Shard
from psdb_server.sessions.cursors import batch_size_of

_BATCH_COLLECTIONS: Final = 100
"""The collections that one round of requests covers. Their owners fit in a first batch."""


async def check_metadata(request: Request[Router]) -> Reply:
    """`checkMetadataConsistency`: return a cursor over the inconsistencies."""
    router = request.node
    size = batch_size_of(request.args.get("cursor", {}))
    reply = await router.routing.config.from_primary("admin", {"_configsvrCheckMetadata": 1})
    target = request.target
    rows = [
        row
        for row in reply["inconsistencies"]
        if request.db == "admin" or _is_about(row["details"].get("namespace", ""), request)
    ]
    rows += await _shard_differences(router, request)
    name = target if type(target) is str else "$cmd.aggregate"
    raws = [bson_codec.encode(row) for row in rows]
    return RawReply(await listing(request, f"{request.db}.{name}", raws, size))


def _is_about(ns: str, request: Request[Router]) -> bool:
    if type(request.target) is str:
        return ns == f"{request.db}.{request.target}"
    return ns.startswith(f"{request.db}.")


async def _shard_differences(router: Router, request: Request[Router]) -> list[Document]:
    """Return the differences between the shards of each sharded collection."""
    reply = await router.routing.config.from_primary(
        "config", {"find": "collections", "sort": {"_id": 1}, "batchSize": 1_000_000}
    )
    sharded = [
        row
        for row in reply["cursor"]["firstBatch"]
        if not row.get("unsplittable") and (request.db == "admin" or _is_about(row["_id"], request))
    ]
    rows: list[Document] = []
    for start in range(0, len(sharded), _BATCH_COLLECTIONS):
        batch = sharded[start : start + _BATCH_COLLECTIONS]
        owners = await _owners(router, batch)
        # Every shard is asked, since one without chunks can have stranded documents too.
        of_shards = {
            shard: await _parts(channel, [row["_id"] for row in batch])
            for shard, channel in await router.routing.shards()
        }
        for at, row in enumerate(batch):
            parts = {shard: found[at] for shard, found in of_shards.items()}
            if (shards := owners.get(bytes(row["uuid"]))) is not None:  # it may have been dropped
                owned = {s: part for s, part in parts.items() if s in shards and part["exists"]}
                rows += _definition_differences(request, row, owned)
                rows += _stranded(row["_id"], parts)
    return rows


async def _owners(router: Router, collections: list[Document]) -> dict[bytes, list[str]]:
    """Return the shards that own chunks of each collection, by its UUID."""
    pipeline = [
        {"$match": {"uuid": {"$in": [row["uuid"] for row in collections]}}},
        {"$group": {"_id": "$uuid", "shards": {"$addToSet": "$shard"}}},
    ]
    command = {"aggregate": "chunks", "pipeline": pipeline, "cursor": {}}
    reply = await router.routing.config.from_primary("config", command)
    return {bytes(row["_id"]): row["shards"] for row in reply["cursor"]["firstBatch"]}


async def _parts(channel: Shard, namespaces: list[str]) -> list[Document]:
    """Return a shard's description of each collection, with its count of stranded documents."""
    parts: list[Document] = []
    while rest := namespaces[len(parts) :]:
        command: Document = {"_shardsvrDescribeParts": 1, "namespaces": rest}
        parts += (await channel.command("admin", command))["parts"]
    return parts


def _definition_differences(
    request: Request[Router], row: Document, parts: dict[str, Document]
) -> list[Document]:
    ns, rows = row["_id"], []
    if request.args.get("checkIndexes"):
        indexes = {shard: part["indexes"] for shard, part in parts.items()}
        rows = differences(ns, row["uuid"], indexes)
    pattern = KeyPattern(row["key"])
    return rows + _option_differences(ns, parts) + _missing_key_indexes(ns, pattern, parts)


def _missing_key_indexes(
    ns: str, pattern: KeyPattern, parts: dict[str, Document]
) -> list[Document]:
    if pattern.hashed is not None:
        return []
    return [
        {
            "type": "MissingShardKeyIndex",
            "description": "Found a sharded collection without an index that supports its key",
            "details": {"namespace": ns, "shard": shard, "shardKey": pattern.spec},
        }
        for shard, part in parts.items()
        if not any(map(pattern.is_supported_by, part["indexes"]))
    ]


def _stranded(ns: str, parts: dict[str, Document]) -> list[Document]:
    return [
        {
            "type": "StrandedDocuments",
            "description": "Found documents on a shard that does not own them. Run "
            f'db.adminCommand({{psdbRecoverStranded: "{ns}"}})',
            "details": {"namespace": ns, "shard": shard, "count": Int64(part["stranded"])},
        }
        for shard, part in parts.items()
        if part["stranded"]
    ]


def _option_differences(ns: str, parts: dict[str, Document]) -> list[Document]:
    groups: list[Document] = []
    for shard, part in parts.items():
        options = {"uuid": part["uuid"], **part["options"]}
        same = [group for group in groups if not changed_fields(group["options"], options)]
        if same:
            same[0]["shards"].append(shard)
        else:
            groups.append({"shards": [shard], "options": options})
    mismatch = {
        "type": "CollectionOptionsMismatch",
        "description": "Found collection with mismatching options across shards and/or config "
        "server",
        "details": {"namespace": ns, "options": groups},
    }
    return [mismatch] if len(groups) > 1 else []


def differences(ns: str, uuid: Any, indexes: dict[str, list[Document]]) -> list[Document]:
    """Return an inconsistency for each index that is missing or differs on some shard.

    `indexes` maps each shard to its index specifications.
    """
    by_name: dict[str, dict[str, Document]] = {}
    for shard, specs in indexes.items():
        for spec in specs:
            by_name.setdefault(spec["name"], {})[shard] = spec
    rows: list[Document] = []
    for name, specs_of in sorted(by_name.items()):
        missing = [shard for shard in indexes if shard not in specs_of]
        first, *others = specs_of.values()
        differing = sorted(
            {key for spec in others for key in first | spec if first.get(key) != spec.get(key)}
        )
        if missing or differing:
            rows.append(
                {
                    "type": "InconsistentIndex",
                    "description": "Found an index of a sharded collection that is inconsistent "
                    "between different shards",
                    "details": {
                        "namespace": ns,
                        "collectionUUID": uuid,
                        "info": {
                            "indexName": name,
                            "missingFromShards": missing,
                            "inconsistentProperties": differing,
                        },
                    },
                }
            )
    return rows


COMMANDS = (bind("checkMetadataConsistency", check_metadata),)
