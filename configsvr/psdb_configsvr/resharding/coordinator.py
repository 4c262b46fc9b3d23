"""The resharding coordinator, which fills a temporary collection and swaps it for the original.

- `cloning`: the recipients create the temporary collection, copy the documents and apply changes
  until they have caught up. All shards then take the critical section, the last changes are
  applied, and one log entry writes the new metadata, chunks and zones. A failed attempt is fenced
  and its temporary collection dropped. A failover of the config server or of a recipient starts a
  new attempt.
- `committing`: every shard renames the temporary collection over the original and releases the
  critical section.

Invariants: before the commit, the temporary collection is invisible and the original is unaffected.
At the commit, the donors have the same ranges, options and indexes as when the attempt began. Abort
and commit are mutually exclusive because both write the same document.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.binary import Binary
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_base.sharding.shard_versions import original_uuid
from psdb_configsvr.catalog import chunks, routing, zones
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.resharding import layout
from psdb_configsvr.resharding.transfer import Transfer
from psdb_configsvr.shard_keys import time_series
from psdb_configsvr.shard_keys.initial_chunks import Part
from psdb_configsvr.shard_keys.key_indexes import default_collation, index_for, usable_index
from psdb_configsvr.shards import participants
from psdb_configsvr.shards.source import Source, ownership
from psdb_server.declarations.table import declared
from psdb_shardsvr.coordination.coordinator import (
    AttemptAbortedError,
    Coordinator,
    Kind,
    Phase,
    database_and_own_lock,
)
from psdb_shardsvr.migration import stranded
from psdb_shardsvr.migration.definitions import in_the_way
from psdb_shardsvr.resharding.recipient import temporary_ns

_ATTEMPTS: Final = 100
_FOLLOW_SECONDS: Final = 0.1
_FIRST_MAJOR_VERSION: Final = 2
"""The initial major version. Above 1, a shard rejects snapshots older than its ownership."""
_TRANSIENT_CODES: Final = (
    Code.CAPPED_POSITION_LOST,
    Code.CONFLICTING_OPERATION_IN_PROGRESS,
    Code.LOCK_BUSY,
    Code.FAILED_TO_SATISFY_READ_PREFERENCE,
)
_PRESERVED_FIELDS: Final = (
    "enableAutoMerge",
    "maxChunkSizeBytes",
    "noBalance",
    chunks.PERMITTED,
    "timeseriesFields",
)


class Resharding(Coordinator[ClusterContext]):
    """One resharding. Its document holds the arguments, and the command name in `provenance`."""

    _transfer: Transfer | None = None
    _state = "initializing"

    async def is_needed(self) -> bool:
        """Validate the request. Returns False if the collection already has this layout."""
        args, row = self.document, self.context.store.find("collections", self.ns)
        _check_kind(args["provenance"], self.ns, row)
        source = await Source.look_up(self.context, self.ns)
        if args.get("unsplittable"):
            current = [{"shard": shard} for shard in source.parts]
            if not chunks.is_sharded(row) and args.get("shardDistribution", current) == current:
                return False
        elif row is not None and chunks.is_sharded(row):
            if "zones" not in args and zones.zones_of(self.context.store, self.ns):
                raise MongoError(Code.BAD_VALUE, "Must specify value for zones field")
            same = list(row["key"].items()) == list(args["key"].items())
            repeated = args.get("reshardingUUID", False) == row.get("reshardingUUID")
            if same and (repeated or not args.get("forceRedistribution")):
                return False
            if not same and args.get("forceRedistribution"):
                raise MongoError(
                    Code.INVALID_OPTIONS,
                    "The new shard key must be the same as the original shard key when using the "
                    "forceRedistribution option. The forceRedistribution option is meant for "
                    "redistributing the collection to a different set of shards.",
                )
        if row is not None:
            chunks.check_may_migrate(row)
        await self.context.store.note(f"{args['provenance']}.start", self.ns, {"key": args["key"]})
        return True

    async def clone(self) -> None:
        """Run one attempt. A transient error leads to a new attempt."""
        try:
            await self._attempt()
        except MongoError as error:
            if error.code in _TRANSIENT_CODES:
                raise AttemptAbortedError from error
            raise

    async def _attempt(self) -> None:
        cluster = self.context
        self._enter("initializing")
        source = await Source.look_up(cluster, self.ns)
        definition = self._definition(source)
        parts = await layout.lay_out(cluster, source, self.document)
        attempt = await self.new_attempt(blocked=[row["_id"] for row in cluster.store.shards()])
        self._transfer = transfer = Transfer(source, attempt, self.document["key"], parts)
        await participants.check_ready(self)
        await self._check_nothing_stranded(source)
        for shard in sorted({source.primary, *transfer.recipients}):
            await participants.command_on(
                cluster,
                shard,
                {"_shardsvrReshardBegin": 1, "id": attempt, "ns": self.ns, **definition},
            )
        await self._follow(transfer)
        await transfer.transfer_sessions()  # copy most of them before writes are blocked
        self._enter("blocking-writes")
        await participants.enter_critical_sections(self, attempt, self.ns)
        await transfer.finish()
        now = await Source.look_up(cluster, self.ns)
        await cluster.store.ready("chunks", "collections", "tags", routing.OUTCOMES)
        if _shape(now) != _shape(source) or ownership(cluster.store, self.ns) != source.owned:
            raise AttemptAbortedError
        if any(part["building"] for part in now.parts.values()):
            raise AttemptAbortedError
        participants.check_not_fenced(cluster.store, attempt)
        participants.check_registered(cluster.store, transfer.recipients)
        self._enter("committing")
        self._commit(source, attempt, parts)

    async def _check_nothing_stranded(self, source: Source) -> None:
        """Refuse to replace a collection with documents that no donor owns and would copy."""
        command = {"_shardsvrCountStranded": 1, "ns": self.ns}
        for shard in [row["_id"] for row in self.context.store.shards()]:
            part = await participants.command_on(
                self.context, shard, {"_shardsvrDescribePart": 1, "ns": self.ns}
            )
            if part["exists"] and part["uuid"] != source.first["uuid"]:
                if shard not in source.parts and not part["isReplaceable"]:
                    raise in_the_way(self.ns, shard)
            reply = await participants.command_on(self.context, shard, command)
            if reply["count"]:
                raise stranded.refusal(self.ns, shard)

    def _enter(self, state: str) -> None:
        if self.document.get("aborted"):
            raise MongoError(Code.RESHARD_COLLECTION_ABORTED, "resharding operation was aborted")
        self._state = state

    def _definition(self, source: Source) -> Document:
        """Return the temporary collection's options and indexes, including a shard key index."""
        definition, pattern = source.definition, KeyPattern(self.document["key"])
        if not self.document.get("unsplittable"):
            time_series.check_key(pattern, definition["options"].get("timeseries"))
            if not usable_index(self.ns, pattern, source.first, unique=False):
                definition["indexes"].append(index_for(pattern, source.first))
        return definition

    async def _follow(self, transfer: Transfer) -> None:
        """Copy until the recipients have caught up, or until `commitReshardCollection`."""
        while True:
            self._enter("applying" if transfer.cloned else "cloning")
            caught_up = await transfer.step()
            least = self.context.parameters["reshardingMinimumOperationDurationMillis"]
            if (transfer.cloned and self.document.get("hurried")) or (
                caught_up and self.op.elapsed_ms() >= least
            ):
                return
            await asyncio.sleep(_FOLLOW_SECONDS if caught_up else 0)

    def _commit(self, source: Source, attempt: Binary, parts: list[Part]) -> None:
        cluster, ns, args = self.context, self.ns, self.document
        old = cluster.store.find("collections", ns) or {"uuid": source.first["uuid"]}
        row: Document = {
            "_id": ns,
            **chunks.new_epoch(cluster.store),
            "uuid": attempt,
            "key": args["key"],
            **default_collation(source.first),
            "unique": bool(args.get("unique")),
            "noBalance": False,
            "firstUUID": original_uuid(old),
            **{name: old[name] for name in _PRESERVED_FIELDS if name in old},
            **{name: args[name] for name in ("reshardingUUID", "unsplittable") if name in args},
        }
        new_chunks = [
            chunks.make_chunk(
                cluster.store, attempt, *part, Timestamp(_FIRST_MAJOR_VERSION, at), row["timestamp"]
            )
            for at, part in enumerate(parts)
        ]
        event: Document = {
            "uuid": old["uuid"],
            "at": row["timestamp"],
            "reshardUUID": attempt,
            "shardKey": row["key"],
            "oldShardKey": old.get("key", row["key"]),
            "unique": False,
        }
        self.end_phase(
            [
                ("collections", row),
                *(("chunks", chunk) for chunk in new_chunks),
                *(("tags", tag) for tag in layout.zone_rows(args)),
                (routing.OUTCOMES, routing.outcome_row(cluster.store, attempt, "committed", ns)),
            ],
            zones.with_chunks(cluster.store, ns),
            replacement={
                "from": temporary_ns(ns, attempt),
                "to": ns,
                "uuid": attempt,
                "event": event,
            },
        )

    async def rollback(self) -> None:
        """Fence the latest attempt, release its critical sections and drop its copies."""
        attempt = self.document.get("attempt")
        if attempt is not None:
            self._state = "aborting"
            await routing.fence(self.context.store, attempt)
            await participants.unblock(self)
            await participants.run_on_all(
                self, {"_shardsvrReshardDiscard": 1, "id": attempt, "ns": self.ns}
            )

    async def release(self) -> None:
        """Have every shard swap in the temporary collection and release its critical section."""
        self._state = "committing"
        args = self.document
        await participants.exit_critical_sections(self, args["attempt"], self.ns)
        await self.context.store.note(f"{args['provenance']}.end", self.ns, {"key": args["key"]})

    def describe(self) -> Document:
        """Return the resharding's fields for `currentOp`."""
        args = self.document
        return {
            **super().describe(),
            "provenance": args["provenance"],
            "originatingCommand": {"reshardCollection": self.ns, "key": args["key"]},
            "coordinatorState": self._state,
            "totalOperationTimeElapsedSecs": Int64(self.op.elapsed_ms() // 1000),
            **({} if self._transfer is None else self._transfer.progress()),
        }


def _check_kind(command: str, ns: str, row: Document | None) -> None:
    if command == "moveCollection":
        if chunks.is_sharded(row):
            raise MongoError(
                Code.NAMESPACE_NOT_FOUND,
                "MoveCollection can only be called on an unsharded collection.",
            )
    elif row is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"Expected collection {ns} to be tracked")
    elif declared(command).needs_shard_key and not chunks.is_sharded(row):
        raise MongoError(Code.NAMESPACE_NOT_SHARDED, "Collection has to be a sharded collection.")


def _shape(source: Source) -> list[Any]:
    return [(part["uuid"], part["options"], part["indexes"]) for part in source.parts.values()]


RESHARD = Kind(
    "reshardCollection",
    "ReshardingCoordinator",
    COORDINATORS,
    (
        Phase("cloning", Resharding.clone, undo=Resharding.rollback, attempts=_ATTEMPTS),
        Phase("committing", Resharding.release),
    ),
    begin=Resharding.is_needed,
    make=Resharding,
    locks=database_and_own_lock,
)
