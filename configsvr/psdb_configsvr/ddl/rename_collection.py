"""The coordinator that renames a collection when the source or target is tracked in the catalog.

Every shard enters two critical sections, one for the source and one for the target, which have
separate ids. One log entry moves the source's metadata and zones to the new name and removes the
target's. Each shard then renames its local collection.

Between two attempts, clients can write to the target. A rename that may drop the target therefore
commits only while its client is still waiting, and so cannot have written since its answer.
"""

from __future__ import annotations

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks, routing, zones
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS, Changes
from psdb_configsvr.shards import participants
from psdb_configsvr.shards.source import Source
from psdb_server.arguments.namespaces import OUT_PREFIX, split_namespace
from psdb_server.arguments.out_target import check_unchanged
from psdb_shardsvr.coordination.coordinator import (
    AttemptAbortedError,
    Coordinator,
    Kind,
    Phase,
    database_and_own_lock,
)
from psdb_store.records.collection import split_options


async def _is_new(change: Coordinator[ClusterContext]) -> bool:
    if change.context.store.find(routing.OUTCOMES, change.document["id"]) is not None:
        return False
    await routing.wait_for_drop(change.context.store, change.document["to"])
    source = await _validated_source(change)
    if source.primary not in source.parts:  # the primary shard emits the change event
        await source.make_part(source.primary)
    await _note(change, "renameCollection.start")
    return True


async def _note(change: Coordinator[ClusterContext], what: str) -> None:
    details = {"source": change.ns, "destination": change.document["to"]}
    await change.context.store.note(what, change.ns, details)


async def _validated_source(change: Coordinator[ClusterContext]) -> Source:
    """Return the source collection. Raises if it cannot be renamed to the target."""
    args, to = change.document, change.document["to"]
    source = await Source.look_up(change.context, change.ns)
    if "timeseries" in source.first["options"] and f".{OUT_PREFIX}" not in change.ns:
        raise MongoError(Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"cannot rename view: {change.ns}")
    _check_uuid(change.ns, source.first["uuid"], args["collectionUUID"])
    target_uuid = None
    try:
        target = await Source.look_up(change.context, to)
        target_uuid = target.first["uuid"]
        if "targetDefinition" in args:  # of `$out`
            now = {**target.first, "options": split_options(target.first["options"])[0]}
            check_unchanged(to, bson_codec.decode(args["targetDefinition"]), now)
    except MongoError as error:
        if error.code == Code.COMMAND_NOT_SUPPORTED_ON_VIEW:
            message = f"a view already exists with that name: {to}"
            raise MongoError(Code.NAMESPACE_EXISTS, message) from None
        if error.code != Code.NAMESPACE_NOT_FOUND:
            raise
    _check_uuid(to, target_uuid, args["dropTarget"])
    if target_uuid is not None and not args["dropTarget"]:
        raise MongoError(
            Code.NAMESPACE_EXISTS, f"Target collection {to} exists but dropTarget is not set"
        )
    return source


def _check_uuid(ns: str, actual: Binary | None, wanted: Binary | bool | None) -> None:
    if isinstance(wanted, Binary) and wanted != actual:
        db, name = split_namespace(ns)
        raise MongoError(
            Code.COLLECTION_UUID_MISMATCH,
            "Collection UUID does not match that specified",
            extra={"db": db, "collectionUUID": wanted, "expectedCollection": name},
        )


def _sections(change: Coordinator[ClusterContext]) -> list[tuple[Binary, str]]:
    """Return the id and namespace of each critical section of the latest attempt."""
    args = change.document
    if "attempt" not in args:
        return []
    return [(args["attemptTo"], args["to"]), (args["attempt"], change.ns)]


def _check_awaited(change: Coordinator[ClusterContext]) -> None:
    if change.document["dropTarget"] and not change.clients:
        raise AttemptAbortedError


async def _commit(change: Coordinator[ClusterContext]) -> None:
    cluster, ns, to = change.context, change.ns, change.document["to"]
    _check_awaited(change)
    await change.new_attempt(
        blocked=[row["_id"] for row in cluster.store.shards()],
        attemptTo=Binary(cluster.store.world.random.uuid(), 4),
    )
    await participants.check_ready(change)
    for section in _sections(change):
        await participants.enter_critical_sections(change, *section)
    source = await _validated_source(change)
    await cluster.store.ready("chunks", "collections", "tags", routing.OUTCOMES)
    _check_awaited(change)
    changes: Changes = []
    for identifier in (change.document["id"], *dict(_sections(change))):
        participants.check_not_fenced(cluster.store, identifier)
        changes.append(
            (routing.OUTCOMES, routing.outcome_row(cluster.store, identifier, "committed", ns))
        )
    removals = [("collections", ns), ("collections", to), *zones.with_chunks(cluster.store, to)]
    if source.row is not None:
        changes.append(
            ("collections", {**source.row, "_id": to, **chunks.new_epoch(cluster.store)})
        )
    for tag in zones.zones_of(cluster.store, ns):
        removals.append(("tags", tag["_id"]))
        changes.append(("tags", zones.tag_row(to, tag["min"], tag["max"], tag["tag"])))
    replacement: Document = {"from": ns, "to": to, "uuid": source.first["uuid"], "shown": True}
    change.end_phase(changes, removals, replacement=replacement)


async def _open(change: Coordinator[ClusterContext]) -> None:
    for section in _sections(change):
        await participants.exit_critical_sections(change, *section)


async def _release(change: Coordinator[ClusterContext]) -> None:
    await _open(change)
    await _note(change, "renameCollection.end")


RENAME = Kind(
    "renameCollection",
    "RenameCollectionCoordinator",
    COORDINATORS,
    (Phase("commit", _commit, undo=_open, attempts=10), Phase("release", _release)),
    begin=_is_new,
    locks=lambda args: (*database_and_own_lock(args), args["to"]),
)
