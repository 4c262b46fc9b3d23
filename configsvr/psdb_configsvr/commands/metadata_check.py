"""The config server's part of `checkMetadataConsistency`."""

from __future__ import annotations

from itertools import pairwise

from psdb_base.documents.values import Document
from psdb_configsvr.catalog import chunks
from psdb_configsvr.member import ConfigMember
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind


def _chunk_inconsistencies(chunk_map: chunks.ChunkMap) -> list[Document]:
    """Return the gaps and overlaps in a collection's chunks."""
    all_chunks = chunk_map.chunks
    if not all_chunks:
        return [
            _inconsistency("MissingRoutingTable", "Found no chunks of the collection", chunk_map)
        ]
    rows: list[Document] = []
    first, last = all_chunks[0]["min"], all_chunks[-1]["max"]
    if first != chunk_map.pattern.lowest:
        rows.append(
            _inconsistency(
                "RoutingTableMissingMinKey",
                "Found a first chunk that does not begin at MinKey",
                chunk_map,
                {"minKeyObj": first, "globalMin": chunk_map.pattern.lowest},
            )
        )
    for chunk, following in pairwise(all_chunks):
        end, begin = chunk_map.key(chunk["max"]), chunk_map.key(following["min"])
        if end != begin:
            rows.append(
                _inconsistency(
                    "RoutingTableRangeOverlap" if begin < end else "RoutingTableRangeGap",
                    "Found adjacent chunks whose bounds do not meet",
                    chunk_map,
                    {"range1": chunk, "range2": following},
                )
            )
    if last != chunk_map.pattern.highest:
        rows.append(
            _inconsistency(
                "RoutingTableMissingMaxKey",
                "Found a last chunk that does not end at MaxKey",
                chunk_map,
                {"maxKeyObj": last, "globalMax": chunk_map.pattern.highest},
            )
        )
    return rows


def _inconsistency(
    kind: str, description: str, chunk_map: chunks.ChunkMap, more: Document | None = None
) -> Document:
    return {
        "type": kind,
        "description": description,
        "details": {"namespace": chunk_map.ns, "collectionUUID": chunk_map.uuid, **(more or {})},
    }


async def check_metadata(request: Request[ConfigMember]) -> Reply:
    """Return the inconsistencies in the sharding catalog."""
    cluster, rows = request.node.cluster, []
    for row in cluster.store.documents("collections"):
        chunk_map = chunks.ChunkMap(cluster.store, row)
        rows += _chunk_inconsistencies(chunk_map)
        if cluster.store.find("databases", split_namespace(row["_id"])[0]) is None:
            rows.append(
                _inconsistency(
                    "HiddenShardedCollection",
                    "Found sharded collection of an unregistered database",
                    chunk_map,
                )
            )
    return {"inconsistencies": rows}


COMMANDS = (bind("_configsvrCheckMetadata", check_metadata),)
