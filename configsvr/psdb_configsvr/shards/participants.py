"""The shards that take part in a change of the catalog: their sections closed, told of the end.

A change closes the critical sections of what it changes, commits in one entry of the config
server's log, and opens them. Each attempt has an id, under which a shard can fence it.
"""

from __future__ import annotations

import asyncio

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.catalog import routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.shard_hosts import is_named
from psdb_configsvr.catalog.store import CatalogStore
from psdb_shardsvr.coordination.coordinator import Coordinator, GivenUpError


def shard_row(store: CatalogStore, name: str, *, any_engine: bool = False) -> Document:
    """Return a shard's row by its name, host, set or a member; 70 ShardNotFound."""
    rows = store.unordered("shards")
    for row in [row for row in rows if row["_id"] == name] or rows:
        if is_named(row, name):
            if "engine" in row and not any_engine:
                raise MongoError(
                    Code.ILLEGAL_OPERATION,
                    f"shard {row['_id']} is another engine: it holds whole databases, no chunks",
                )
            return row
    raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {name} does not exist")


def receiving_shard(store: CatalogStore, name: str, *, any_engine: bool = False) -> Document:
    """Return the row of a shard that is to get something; 70 for one that is draining."""
    row = shard_row(store, name, any_engine=any_engine)
    if row.get("draining"):
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {row['_id']} is currently draining")
    return row


async def command_on(cluster: ClusterContext, shard: str, command: Document) -> Document:
    """Run a command on a shard by name.

    The cluster time goes along both ways: what a shard does once it hears of a change is later
    than all that the others did before they closed their sections.
    """
    reply = await cluster.peers.hand_over(shard_row(cluster.store, shard)["host"], command)
    if "$clusterTime" in reply:
        cluster.store.clock.observe(reply["$clusterTime"]["clusterTime"])
    return reply


async def tell_all(change: Coordinator[ClusterContext], command: Document) -> None:
    """Run a command on all shards of the last attempt that are still there, at the same time."""
    cluster = change.context
    replies = await asyncio.gather(
        *(
            command_on(cluster, shard, command)
            for shard in change.document["blocked"]
            if cluster.store.find("shards", shard) is not None
        ),
        return_exceptions=True,
    )
    for reply in replies:
        if isinstance(reply, BaseException):
            raise reply


async def check_upgraded(change: Coordinator[ClusterContext]) -> None:
    """Raise 59 when a shard is of a release that would open its section without a replacement."""
    await tell_all(change, {"_shardsvrTakeSessions": 1, "sessions": []})


async def close_sections(change: Coordinator[ClusterContext], identifier: Binary, ns: str) -> None:
    """Close a section on all shards of the last attempt."""
    await tell_all(change, {"_shardsvrBlock": 1, "id": identifier, "ns": ns})


async def open_sections(change: Coordinator[ClusterContext], identifier: Binary, ns: str) -> None:
    """Open a section on all shards of the last attempt; raise unless all have done so."""
    await tell_all(change, {"_shardsvrUnblock": 1, "id": identifier, "ns": ns})


async def block(change: Coordinator[ClusterContext], shards: list[str]) -> Binary:
    """Begin an attempt at a change: close sections on shards; return the attempt's id."""
    identifier = await change.new_attempt(blocked=shards)
    await close_sections(change, identifier, change.ns)
    return identifier


async def unblock(change: Coordinator[ClusterContext]) -> None:
    """Open the sections of the last attempt; a shard that does not hear it opens its own later."""
    for shard in change.document.get("blocked", ()):
        command: Document = {
            "_shardsvrUnblock": 1,
            "id": change.document["attempt"],
            "ns": change.ns,
        }
        try:
            await command_on(change.context, shard, command)
        except MongoError as error:
            change.context.log.warning(
                22064,
                "A shard was not told the end of a change",
                shard=shard,
                namespace=change.ns,
                error=str(error),
            )


async def refresh(cluster: ClusterContext, shards: list[str], ns: str) -> None:
    """Tell shards to look at what they own; one that does not hear it learns it when asked."""
    for shard in shards:
        try:
            await command_on(cluster, shard, {"_shardsvrRefresh": 1, "namespaces": [ns]})
        except MongoError as error:
            cluster.log.warning(
                22063, "A shard was not told of a change", shard=shard, error=str(error)
            )


def check_not_fenced(store: CatalogStore, identifier: Binary) -> None:
    """Raise GivenUpError when a shard did not wait for this attempt any longer."""
    if store.find(routing.OUTCOMES, identifier) is not None:
        raise GivenUpError


def check_there(store: CatalogStore, shards: list[str]) -> None:
    """Raise 70 when one of the shards was taken out since they were chosen."""
    for shard in sorted(set(shards)):
        if store.find("shards", shard) is None:
            raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {shard} does not exist any more")
