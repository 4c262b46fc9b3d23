"""`refineCollectionShardKey`: add fields at the end of a collection's shard key.

All bounds of its chunks and zones change in one entry, while its sections are closed on all shards
that own a part of it.
"""

from __future__ import annotations

from typing import Any

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import KeyPattern, check_pattern
from psdb_base.values import Document
from psdb_configsvr.catalog import chunks, routing, store, zones
from psdb_configsvr.shard_keys import time_series
from psdb_configsvr.shard_keys.key_indexes import usable_index
from psdb_configsvr.shards.participants import block, check_not_fenced, command_on, unblock
from psdb_query.describe import text_of
from psdb_server.arguments.fields import Field
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import carry_out
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase
from psdb_shardsvr.member import Member


async def refine(request: Request[Member]) -> Reply:
    """`refineCollectionShardKey`."""
    ns, args = str(request.target), request.args
    split_namespace(ns)
    check_pattern(args["key"])
    return await carry_out(
        request,
        REFINE,
        {
            "_id": ns,
            "key": args["key"],
            "enforceUniquenessCheck": bool(args.get("enforceUniquenessCheck", True)),
        },
    )


async def _is_new(change: Coordinator) -> bool:
    """See that the key goes on with the present one, and that every shard has an index for it."""
    member, ns = change.member, change.ns
    pattern, found = KeyPattern(change.document["key"]), chunks.map_of(member, ns)
    if pattern.names == found.pattern.names:
        return False
    if list(pattern.spec.items())[: len(found.pattern.names)] != list(found.pattern.spec.items()):
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"refineCollectionShardKey shard key {text_of(pattern.spec)} must extend "
            f"the current shard key {text_of(found.pattern.spec)}",
        )
    time_series.check_key(pattern, found.row.get("timeseriesFields"))
    checked = found.row["unique"] and change.document["enforceUniquenessCheck"]
    for shard in found.owners:
        part = await command_on(member, shard, {"_shardsvrDescribePart": 1, "ns": ns})
        if not usable_index(ns, pattern, part, unique=checked):
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Please create an index that starts with the proposed shard key before "
                "refining the shard key of the collection",
            )
        await command_on(member, shard, {"cleanupOrphaned": ns})
    return True


async def _commit(change: Coordinator) -> None:
    member, ns, pattern = change.member, change.ns, KeyPattern(change.document["key"])
    identifier = await block(change, chunks.map_of(member, ns).owners)
    await store.ready(member, "chunks", "collections", "tags", routing.OUTCOMES)
    check_not_fenced(member, identifier)
    found = chunks.map_of(member, ns)
    changes: store.Changes = [
        ("collections", {**found.row, "key": pattern.spec, **chunks.new_epoch(member)}),
        (routing.OUTCOMES, routing.outcome_row(member, identifier, "committed", ns)),
    ]
    major = found.version.time + 1  # above those that are there yet: all are unique
    for at, chunk in enumerate(found.chunks):
        changes.append(
            (
                "chunks",
                {**chunk, **_extended(chunk, pattern, found), "lastmod": Timestamp(major, at)},
            )
        )
    gone: list[tuple[str, Any]] = []
    for row in zones.zones_of(member, ns):
        bounds = _extended(row, pattern, found)
        gone.append(("tags", row["_id"]))
        changes.append(("tags", {**row, "_id": {"ns": ns, "min": bounds["min"]}, **bounds}))
    change.end_phase(changes, gone)


def _extended(row: Document, pattern: KeyPattern, found: chunks.Map) -> Document:
    """Add the new fields to the bounds of a row: MinKey, but MaxKey at the very end."""
    added = [name for name in pattern.names if name not in found.pattern.names]
    bounds: Document = {}
    for side in ("min", "max"):
        source = pattern.highest if row[side] == found.pattern.highest else pattern.lowest
        bounds[side] = {**row[side], **{name: source[name] for name in added}}
    return bounds


REFINE = Kind(
    "refineCollectionShardKey",
    "RefineCollectionShardKeyCoordinator",
    store.COORDINATORS,
    (Phase("commit", _commit, undo=unblock, attempts=4), Phase("release", unblock)),
    begin=_is_new,
    locks=lambda document: (document["_id"],),
)

COMMANDS = (
    Command(
        "refineCollectionShardKey",
        refine,
        (Field("key", "object", required=True), Field("enforceUniquenessCheck", "safe bool")),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Add fields to a shard key.",
    ),
)
