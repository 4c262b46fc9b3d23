"""Commands to the shards that participate in a catalog change, and their critical sections.

A change takes the critical sections of the affected namespaces, commits in one entry of the config
server's log, and releases them. Each attempt has an id, which a shard that times out uses to fence
the attempt.
"""

from __future__ import annotations

import asyncio

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.shard_hosts import is_named
from psdb_configsvr.catalog.store import CatalogStore
from psdb_shardsvr.coordination.coordinator import AttemptAbortedError, Coordinator


def shard_row(store: CatalogStore, name: str, *, any_engine: bool = False) -> Document:
    """Look up a shard by name, host, replica set or member. Raises ShardNotFound (70)."""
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
    """Look up a shard that is to receive data. Raises ShardNotFound (70) if it is draining."""
    row = shard_row(store, name, any_engine=any_engine)
    if row.get("draining"):
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {row['_id']} is currently draining")
    return row


async def command_on(cluster: ClusterContext, shard: str, command: Document) -> Document:
    """Run a command on the named shard.

    The cluster time is gossiped in both directions. Everything that a shard does after it learns of
    a change is therefore ordered after all that other shards did before their critical sections.
    """
    return await cluster.peers.hand_over(shard_row(cluster.store, shard)["host"], command)


async def run_on_all(change: Coordinator[ClusterContext], command: Document) -> None:
    """Run a command concurrently on all shards of the latest attempt that are still registered."""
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


async def check_ready(change: Coordinator[ClusterContext]) -> None:
    """Run an empty write on all shards of the latest attempt, before any of them is blocked.

    Otherwise the healthy shards would hold their critical sections while another is down.
    """
    await run_on_all(change, {"_shardsvrTakeSessions": 1, "sessions": []})


async def enter_critical_sections(
    change: Coordinator[ClusterContext], identifier: Binary, ns: str
) -> None:
    """Take a critical section on all shards of the latest attempt."""
    await run_on_all(change, {"_shardsvrBlock": 1, "id": identifier, "ns": ns})


async def exit_critical_sections(
    change: Coordinator[ClusterContext], identifier: Binary, ns: str
) -> None:
    """Release a critical section on all shards of the latest attempt. Raises if any fails."""
    await run_on_all(change, {"_shardsvrUnblock": 1, "id": identifier, "ns": ns})


async def block(change: Coordinator[ClusterContext], shards: list[str]) -> Binary:
    """Start an attempt by taking the critical section on `shards`, and return the attempt's id."""
    identifier = await change.new_attempt(blocked=shards)
    await enter_critical_sections(change, identifier, change.ns)
    return identifier


async def unblock(change: Coordinator[ClusterContext]) -> None:
    """Release the latest attempt's critical sections. An unreachable shard does so later itself."""

    async def release(shard: str) -> None:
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
                "Failed to release a shard's critical section",
                shard=shard,
                namespace=change.ns,
                error=str(error),
            )

    await asyncio.gather(*map(release, change.document.get("blocked", ())))


async def refresh(cluster: ClusterContext, shards: list[str], ns: str) -> None:
    """Have shards refresh their metadata. An unreachable shard refreshes on its next request."""
    for shard in shards:
        try:
            await command_on(cluster, shard, {"_shardsvrRefresh": 1, "namespaces": [ns]})
        except MongoError as error:
            cluster.log.warning(
                22063, "Failed to refresh a shard's metadata", shard=shard, error=str(error)
            )


def check_not_fenced(store: CatalogStore, identifier: Binary) -> None:
    """Raise AttemptAbortedError if a shard timed out and fenced this attempt."""
    if store.find(routing.OUTCOMES, identifier) is not None:
        raise AttemptAbortedError


def check_registered(store: CatalogStore, shards: list[str]) -> None:
    """Raise ShardNotFound (70) if any of these shards has been removed."""
    for shard in sorted(set(shards)):
        if store.find("shards", shard) is None:
            raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {shard} does not exist any more")
