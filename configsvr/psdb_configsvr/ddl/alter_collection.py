"""The coordinator of `collMod` and `dropIndexes` on a collection that the catalog tracks.

Every shard must apply these commands in the same order, and none may miss one, or the shards'
definitions would differ. The DDL lock orders them, and the state document makes a command reach a
shard that is down. The first shard decides: if it refuses the command, no other receives it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import ShardVersion
from psdb_configsvr.catalog import routing
from psdb_configsvr.catalog.chunks import ChunkMap, is_sharded
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.shards.participants import shard_row
from psdb_configsvr.shards.source import Source
from psdb_query.filters.operands import is_true
from psdb_server.auth.grants import exempt_from_write_block
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock
from psdb_world.futures import shield

TRANSIENT_CODES: Final = RETRYABLE_CODES | {
    Code.FAILED_TO_SATISFY_READ_PREFERENCE,
    Code.OUT_OF_DISK_SPACE,
    Code.STALE_CONFIG,
}


async def _validate(change: Coordinator[ClusterContext]) -> bool:
    """Refuse a command that only some shards would, or that takes the shard key's last index."""
    cluster, ns, command = change.context, change.ns, _command(change)
    chunk_map = _chunk_map(change)
    if chunk_map is None:
        raise MongoError(Code.STALE_CONFIG, f"{ns} has been replaced", extra={"ns": ns})
    if change.document.get("partial"):  # it drops no index that all owners have
        return True
    source = await Source.look_up(cluster, ns)
    specs, needed = _specs(source), _shard_key_indexes(chunk_map, source)
    target = command.get("index")
    if "collMod" not in command:
        if target == "*" and needed:
            names = [spec["name"] for spec in specs if spec["name"] not in ("_id_", *needed)]
            change.document["command"] = bson_codec.encode({**command, "index": names})
        elif _takes_all(_named(specs, target if type(target) is list else [target]), needed):
            raise MongoError(
                Code.CANNOT_DROP_SHARD_KEY_INDEX,
                "Cannot drop the only compatible index for this collection's shard key",
            )
    elif type(target) is dict:
        wanted = [target.get("name"), target.get("keyPattern")]
        if is_true(target.get("hidden", False)) and _takes_all(_named(specs, wanted), needed):
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Can't hide the only compatible index for this collection's shard key",
            )
        for shard, part in source.parts.items():
            if not _named(part["indexes"], wanted):  # the shard words the error
                await send(cluster, chunk_map, shard, command)
            elif is_true(target.get("unique", False)):
                await send(cluster, chunk_map, shard, {**command, "dryRun": True})
    return True


def _command(change: Coordinator[ClusterContext]) -> Document:
    return bson_codec.decode(change.document["command"])


def _chunk_map(change: Coordinator[ClusterContext]) -> ChunkMap | None:
    row = change.context.store.find("collections", change.ns)
    if row is None or row["uuid"] != change.document["uuid"]:
        return None
    return ChunkMap(change.context.store, row)


def _specs(source: Source) -> list[Document]:
    found = {spec["name"]: spec for part in source.parts.values() for spec in part["indexes"]}
    return list(found.values())


def _shard_key_indexes(chunk_map: ChunkMap, source: Source) -> list[str]:
    """Return the names of the indexes of which the shard key needs one."""
    pattern = chunk_map.pattern
    if not is_sharded(chunk_map.row) or pattern.hashed is not None:
        return []
    multikey = {name for part in source.parts.values() for name in part["multikey"]}
    usable = [s for s in _specs(source) if pattern.is_supported_by(s) and s["name"] not in multikey]
    ascending = [spec for spec in usable if all(spec["key"][name] == 1 for name in pattern.names)]
    return [spec["name"] for spec in ascending or usable]


def _named(specs: list[Document], wanted: list[Any]) -> list[str]:
    """Return the names of the indexes that have one of these names or key patterns."""
    return [
        spec["name"]
        for spec in specs
        if spec["name"] in wanted or any(order.equal(spec["key"], each) for each in wanted)
    ]


def _takes_all(removed: list[str], needed: list[str]) -> bool:
    """Return whether the shard key would lose its last index. `_id_` is refused by the shards."""
    return bool(needed) and all(name in removed and name != "_id_" for name in needed)


async def _apply(change: Coordinator[ClusterContext]) -> None:
    cluster, command, chunk_map = change.context, _command(change), _chunk_map(change)
    if chunk_map is None:
        return
    if change.document.get("partial"):
        command["index"] = await _partial_indexes(cluster, change.ns, command["index"])
    replies: Document = {}
    failure: MongoError | None = None
    for shard in recipients(cluster, chunk_map):
        try:
            reply = await send(cluster, chunk_map, shard, command)
        except MongoError as error:
            if error.code in TRANSIENT_CODES:
                raise
            if shard in chunk_map.owners:  # another shard adopts the result when it gets a chunk
                failure = failure or error
            if not replies:
                break
        else:
            replies[shard] = reply
    change.result = {"replies": replies}
    if failure is not None:
        change.end_phase()
        await change.settled()
        change.fail(failure)


async def _partial_indexes(cluster: ClusterContext, ns: str, names: list[str]) -> list[str]:
    """Return those of the indexes that a failed `createIndexes` has left on only some shards."""
    parts = (await Source.look_up(cluster, ns)).parts.values()
    found = [{spec["name"]: spec for spec in part["indexes"]} for part in parts]
    building = {name for part in parts for name in part["building"]}
    return [
        name
        for name in names
        if name not in building
        and name not in ("*", "_id_")  # a refused command may have named them
        and any(name not in specs or specs[name] != found[0].get(name) for specs in found)
    ]


async def join(cluster: ClusterContext, ns: str) -> None:
    """Wait for the running `collMod` or `dropIndexes` of a collection, if any."""
    for change in list(cluster.coordinators.running):
        if change.kind is ALTER and change.ns == ns and change.has_begun:
            with suppress(MongoError):
                await shield(change.answer)


def recipients(cluster: ClusterContext, chunk_map: ChunkMap) -> list[str]:
    """Return the owners, and then the primary shard, which lists the collection."""
    primary = routing.database_row(cluster.store, chunk_map.ns.partition(".")[0])["primary"]
    return list(dict.fromkeys([*chunk_map.owners, primary]))


async def send(
    cluster: ClusterContext, chunk_map: ChunkMap, shard: str, command: Document
) -> Document:
    """Run a command with its shard version, since a migration can outlive a config primary."""
    row, placed = chunk_map.row, chunk_map.shard_version(shard)
    version = ShardVersion(row["lastmodEpoch"], row["timestamp"], placed.time, placed.inc)
    peer = cluster.peers.peer(shard_row(cluster.store, shard)["host"])
    db = chunk_map.ns.partition(".")[0]
    return await peer.command(
        db, exempt_from_write_block({**command, "shardVersion": version.document})
    )


ALTER = Kind(
    "alter",
    "AlterCollectionCoordinator",
    COORDINATORS,
    (Phase("apply", _apply),),
    begin=_validate,
    locks=own_lock,
    releases_locks=True,
    late="will be changed as soon as all of its shards are reachable",
)
