"""`checkMetadataConsistency`: what is inconsistent in the catalog."""

from __future__ import annotations

from itertools import pairwise

from psdb_base.values import Document
from psdb_configsvr.catalog import chunks
from psdb_configsvr.member import ConfigMember
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Command, Reply, Request


def _of_chunks(found: chunks.Map) -> list[Document]:
    """Return what is inconsistent in a collection's chunks."""
    all_of_them = found.chunks
    if not all_of_them:
        return [_inconsistency("MissingRoutingTable", "Found no chunks of the collection", found)]
    rows: list[Document] = []
    first, last = all_of_them[0]["min"], all_of_them[-1]["max"]
    if first != found.pattern.lowest:
        rows.append(
            _inconsistency(
                "RoutingTableMissingMinKey",
                "Found a first chunk that does not begin at MinKey",
                found,
                {"minKeyObj": first, "globalMin": found.pattern.lowest},
            )
        )
    for chunk, following in pairwise(all_of_them):
        end, begin = found.key(chunk["max"]), found.key(following["min"])
        if end != begin:
            rows.append(
                _inconsistency(
                    "RoutingTableRangeOverlap" if begin < end else "RoutingTableRangeGap",
                    "Found neighbouring chunks whose bounds are not the same",
                    found,
                    {"range1": chunk, "range2": following},
                )
            )
    if last != found.pattern.highest:
        rows.append(
            _inconsistency(
                "RoutingTableMissingMaxKey",
                "Found a last chunk that does not end at MaxKey",
                found,
                {"maxKeyObj": last, "globalMax": found.pattern.highest},
            )
        )
    return rows


def _inconsistency(
    kind: str, description: str, found: chunks.Map, more: Document | None = None
) -> Document:
    return {
        "type": kind,
        "description": description,
        "details": {"namespace": found.ns, "collectionUUID": found.uuid, **(more or {})},
    }


async def check_metadata(request: Request[ConfigMember]) -> Reply:
    """Return what is inconsistent in the catalog: nothing, or rows that say what."""
    cluster, rows = request.node.cluster, []
    for row in cluster.store.documents("collections"):
        found = chunks.Map(cluster.store, row)
        rows += _of_chunks(found)
        if cluster.store.find("databases", split_namespace(row["_id"])[0]) is None:
            rows.append(
                _inconsistency(
                    "HiddenShardedCollection",
                    "Found sharded collection of an unregistered database",
                    found,
                )
            )
    return {"inconsistencies": rows}


COMMANDS = (
    Command(
        "_configsvrCheckMetadata",
        check_metadata,
        admin_only=True,
        help="Internal: what is inconsistent in the catalog.",
    ),
)
