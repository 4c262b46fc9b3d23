"""`checkMetadataConsistency`: faults in the catalog, and differences between shards."""

from __future__ import annotations

from typing import Any

from psdb_base.collection_definitions import changed_fields
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import describe_parts
from psdb_router.server import Router
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.first_batch import listing
from psdb_server.sessions.cursors import batch_size_of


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
    rows: list[Document] = []
    for ns in [row["_id"] for row in reply["cursor"]["firstBatch"]]:
        if request.db != "admin" and not _is_about(ns, request):
            continue
        placement = await router.routing.find_latest(*split_namespace(ns))
        if not isinstance(placement, ChunkMap):
            continue
        parts = await describe_parts(router.routing, ns, placement.owners)
        parts = {shard: part for shard, part in parts.items() if part["exists"]}
        if request.args.get("checkIndexes"):
            indexes = {shard: part["indexes"] for shard, part in parts.items()}
            rows += differences(ns, placement.row["uuid"], indexes)
        rows += _option_differences(ns, parts)
        rows += _missing_key_indexes(ns, placement, parts)
        rows += await _stranded(router, ns)
    return rows


def _missing_key_indexes(
    ns: str, placement: ChunkMap, parts: dict[str, Document]
) -> list[Document]:
    pattern = placement.pattern
    if pattern.hashed is not None or placement.row.get("unsplittable"):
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


async def _stranded(router: Router, ns: str) -> list[Document]:
    """Ask every shard for stranded documents, since one without chunks can have them too."""
    rows: list[Document] = []
    for shard, channel in await router.routing.shards():
        try:
            reply = await channel.command("admin", {"_shardsvrCountStranded": 1, "ns": ns})
        except MongoError as error:
            if error.code == Code.COMMAND_NOT_FOUND:  # the shard is not upgraded yet
                continue
            raise
        if reply["count"]:
            rows.append(
                {
                    "type": "StrandedDocuments",
                    "description": "Found documents on a shard that does not own them. Run "
                    f'db.adminCommand({{psdbRecoverStranded: "{ns}"}})',
                    "details": {"namespace": ns, "shard": shard, "count": reply["count"]},
                }
            )
    return rows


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
