"""The collection that is filled beside the old one, and takes its place at the commit.

Its uuid is the id of the attempt. Which record is a copy of which is known in memory only: a new
primary knows of no such attempt, and the coordinator begins another one.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from bson.binary import Binary

from psdb_base.values import Document
from psdb_shardsvr.coordination.coordinator import GivenUpError, locked
from psdb_shardsvr.migration.copies import Copies
from psdb_shardsvr.migration.recipient import make_collection
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState

PREFIX: Final = "system.resharding."


@dataclass(slots=True)
class Successor:
    """A collection that is being filled.

    Attributes:
        collection: It, under its temporary name.
        copies: What each donor has given.
        taken: The number of the last batch: one that comes late or twice is left alone.

    """

    collection: Collection
    copies: dict[str, Copies] = field(default_factory=dict)
    taken: int = 0


def temporary_ns(ns: str, identifier: Binary) -> str:
    """Return the name under which an attempt fills a collection's successor."""
    return f"{ns.partition('.')[0]}.{PREFIX}{identifier.as_uuid()}"


async def begin(state: ShardingState, args: Document) -> None:
    """Make the collection, unless the attempt is over."""
    member, identifier = state.member, args["id"]
    ns = temporary_ns(args["ns"], identifier)
    async with locked(member, ns):
        if bytes(identifier) in state.successors:
            return
        reply = await state.member.peers.config.command(
            "admin",
            {
                "_configsvrGetOwnership": 1,
                "ns": ns,
                "shard": member.identity.shard_name,
                "id": identifier,
            },
        )
        if reply["outcome"] is not None or bytes(identifier) in member.engine.catalog.by_uuid:
            raise GivenUpError
        made = await make_collection(state, ns, identifier, args["options"], args["indexes"])
        state.successors[bytes(identifier)] = Successor(made)


def _successor(state: ShardingState, args: Document) -> Successor:
    found = state.successors.get(bytes(args["id"]))
    if found is None:
        raise GivenUpError
    return found


async def take(state: ShardingState, args: Document) -> None:
    """Take a donor's batch."""
    found = _successor(state, args)
    async with locked(state.member, found.collection.ns):
        if args["number"] <= found.taken:
            return
        copies = found.copies.setdefault(
            args["donor"], Copies(state.member.engine, found.collection)
        )
        await copies.take(args, lambda: _successor(state, args))
        found.taken = args["number"]


async def finish(state: ShardingState, args: Document) -> None:
    """Make the collection whole: all batches have come."""
    for copies in _successor(state, args).copies.values():
        copies.finish()


async def discard(state: ShardingState, args: Document) -> None:
    """Drop the collection of an attempt that is fenced."""
    member, ns = state.member, temporary_ns(args["ns"], args["id"])
    async with locked(member, ns):
        state.successors.pop(bytes(args["id"]), None)
        collection = member.engine.collection(*ns.split(".", 1))
        if collection is not None:
            await member.catalog.change(member.engine.drop_collection(collection, "migration"))
