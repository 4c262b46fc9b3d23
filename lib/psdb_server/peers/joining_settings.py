"""Gives a joining shard exactly the settings of its cluster.

A replica set brings its own, which would stay in force while the routers report the cluster's. As
in MongoDB, a cluster takes over the parameters of its first shard, so that a conversion keeps them.

The config server does this before it registers the shard, so that an interruption leaves no shard
with other settings. The router repeats it afterward, for a setting that was changed in between.
`addShard` of a registered shard thereby resets a copy that differs.
"""

from __future__ import annotations

from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_wire.connectors import Peer

_NEVER_SET: Final = Timestamp(0, 0)
_MAJORITY: Final[Document] = {"writeConcern": {"w": "majority"}}
"""The default write concern, which the command replaces, may be unattainable."""


async def align_settings(config: Peer, shard: Peer, *, is_first: bool) -> None:
    await _align_concerns(config, shard)
    await _align_parameters(config, shard, is_first=is_first)
    await _align_query_settings(config, shard, is_first=is_first)
    block, own = [
        await _stored(one, "user_writes_critical_sections", "") for one in (config, shard)
    ]
    if block or own:
        reason = (block or own)["blockUserWritesReason"]
        await shard.command(
            "admin", {"setUserWriteBlockMode": 1, "global": bool(block), "reason": reason}
        )


async def _align_concerns(config: Peer, shard: Peer) -> None:
    wanted, own = [
        await one.command("admin", {"getDefaultRWConcern": 1}) for one in (config, shard)
    ]
    concerns = {
        name: wanted[name]
        for name in ("defaultReadConcern", "defaultWriteConcern")
        if "global" in (wanted[f"{name}Source"], own[f"{name}Source"])
    }
    if concerns:
        await shard.command("admin", {"setDefaultRWConcern": 1, **concerns, **_MAJORITY})


async def _align_parameters(config: Peer, shard: Peer, *, is_first: bool) -> None:
    own = await _parameters(shard)
    for name, (is_set, value) in (await _parameters(config)).items():
        has_own, own_value = own.get(name, (False, None))
        if has_own and is_first and not is_set:
            await config.command("admin", {"setClusterParameter": {name: own_value}})
        elif has_own or is_set:
            await shard.command("admin", {"setClusterParameter": {name: value}})


async def _parameters(server: Peer) -> dict[str, tuple[bool, Document]]:
    """Return, for each cluster parameter, whether it has been set, and its value."""
    rows = (await server.command("admin", {"getClusterParameter": "*"}))["clusterParameters"]
    return {row.pop("_id"): (row.pop("clusterParameterTime") != _NEVER_SET, row) for row in rows}


async def _align_query_settings(config: Peer, shard: Peer, *, is_first: bool) -> None:
    wanted, own = [
        (await _stored(one, "clusterParameters", "querySettings")).get("settingsArray", [])
        for one in (config, shard)
    ]
    receiver = shard
    if is_first and not wanted:
        receiver, wanted, own = config, own, []
    for row in own:
        if row not in wanted:
            await receiver.command("admin", {"removeQuerySettings": row["queryShapeHash"]})
    for row in wanted:
        command = {"setQuerySettings": row["representativeQuery"], "settings": row["settings"]}
        await receiver.command("admin", command)


async def _stored(server: Peer, collection: str, identifier: str) -> Document:
    reply = await server.command("config", {"find": collection, "filter": {"_id": identifier}})
    return next(iter(reply["cursor"]["firstBatch"]), {})
