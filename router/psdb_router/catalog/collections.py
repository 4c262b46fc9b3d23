"""Listing indexes and renaming tracked collections, for both commands and pipelines."""

from __future__ import annotations

from functools import partial

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.any_shard import first_answer, seems_down
from psdb_router.catalog.attempts import note_confirmed
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable
from psdb_server.peers.selection import parse_preference
from psdb_server.peers.shards import Shard
from psdb_world.ports import Random


async def list_indexes(
    channel: Shard, db: str, name: str, *, needs_primary: bool = True
) -> list[Document]:
    """Return a collection's index specifications on one shard; none if it does not exist.

    The first batch is enough, because the number of indexes is limited.
    """
    command: Document = {"listIndexes": name}
    if not needs_primary:
        command["$readPreference"] = {"mode": "primaryPreferred"}
    try:
        reply = await channel.command(db, command)
    except MongoError as error:
        if error.code in (Code.NAMESPACE_NOT_FOUND, Code.COMMAND_NOT_SUPPORTED_ON_VIEW):
            return []
        raise
    found: list[Document] = reply["cursor"]["firstBatch"]
    return found


async def describe_parts(routing: RoutingTable, ns: str, shards: list[str]) -> dict[str, Document]:
    """Return the UUID, options and indexes that each of these shards has of a collection."""
    command = {"_shardsvrDescribePart": 1, "ns": ns}
    return {name: await (await routing.shard(name)).command("admin", command) for name in shards}


class IndexCache:
    """The indexes of the collections that one pipeline uses; each is fetched once."""

    def __init__(self, routing: RoutingTable, read_preference: Document | None) -> None:
        self._routing = routing
        self._needs_primary = parse_preference(read_preference).mode == "primary"
        self._indexes: dict[str, list[Document]] = {}

    async def of(self, db: str, name: str) -> list[Document]:
        """Return a collection's indexes; a view or a missing collection has none."""
        ns = f"{db}.{name}"
        if ns not in self._indexes:
            placement = await self._routing.find(db, name)
            if isinstance(placement, ChunkMap):  # all its shards have the same indexes
                shards = [await self._routing.shard(owner) for owner in placement.owners]
            else:
                shards = [placement.channel]
            read = partial(list_indexes, db=db, name=name, needs_primary=self._needs_primary)
            found = await first_answer(shards, read)
            self._indexes[ns] = await read(min(shards, key=seems_down)) if found is None else found
        return self._indexes[ns]


async def rename_tracked(routing: RoutingTable, random: Random, ns: str, fields: Document) -> None:
    """Have the config server rename a collection; `fields` are those of `renameCollection`."""
    command = {"_configsvrRenameCollection": ns, **fields, "id": Binary(random.uuid(), 4)}
    note_confirmed()
    try:
        await routing.config.from_primary("admin", command)
    finally:
        routing.forget_dropped(ns)
        routing.forget_dropped(fields["to"])
