"""The recipient side of a chunk migration, which stores copies but owns none until the commit.

A pending range deletion is logged before the first copy. It is removed when the shard learns that
it owns the range (`ShardingState.refresh`), and activated if the migration aborts.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable
from typing import Any, Final

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.documents.repeated_names import with_single_id
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable, yield_point
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.migration import outcomes, stranded
from psdb_shardsvr.migration.context import IncomingMigration, Migrations
from psdb_shardsvr.migration.copies import Copies, insert_copies
from psdb_shardsvr.migration.definitions import make_part
from psdb_shardsvr.migration.large_copies import compute_copy, decoded
from psdb_shardsvr.migration.orphans import delete_now, delete_orphans
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.orphan_counts import RECORDED
from psdb_shardsvr.sharding.state import ShardingState
from psdb_shardsvr.writes import units
from psdb_store.records.collection import Collection
from psdb_store.transactions.write_intents import IntentConflictError

UNKNOWN_MIGRATION: Final = Code.COMMAND_FAILED
"""The error code for an unknown migration, such as one that an earlier primary was receiving."""
_DELETION_SECONDS: Final = 60.0
_INTENT_WAIT_SECONDS: Final = 5.0


async def start(migrations: Migrations, args: Document) -> None:
    """Prepare for a migration: create the collection, its indexes and a pending range deletion."""
    ns, identifier = args["ns"], args["id"]
    await resolve_incoming(migrations, besides=bytes(identifier))
    for busy, known in list(migrations.incoming.items()):
        if busy != bytes(identifier) and known.donor == args["fromShard"]:
            # A shard donates one range at a time, so it has aborted the other one or stepped down.
            migrations.incoming.pop(busy)
            task = migrations.sharding.records.find(names.DELETIONS, Binary(busy, 4))
            if task is not None:
                migrations.coordinators.spawn(resolve(migrations, task))
    busy_with = next(iter(migrations.incoming), bytes(identifier))
    if migrations.donating is not None or busy_with != bytes(identifier):
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS, "another migration is in progress on this shard"
        )
    now = migrations.world.clock.monotonic()
    pattern = KeyPattern(args["key"])
    incoming = IncomingMigration(
        ns, args["fromShard"], now, pattern, pattern.range_of(args["range"])
    )
    migrations.incoming[bytes(identifier)] = incoming
    try:
        await _prepare(migrations, args, *incoming.bounds)
    except BaseException:
        migrations.incoming.pop(bytes(identifier), None)
        raise


async def _prepare(migrations: Migrations, args: Document, low: bytes, high: bytes) -> None:
    ns = args["ns"]
    own = migrations.sharding.ownership(ns)
    if own is not None and own.ranges.overlaps(low, high):
        await migrations.sharding.refresh(ns)
        own = migrations.sharding.ownership(ns)
        if own is not None and own.ranges.overlaps(low, high):
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                f"this shard owns a part of the range to be moved of {ns}",
            )
    earlier = [task for task in migrations.sharding.tasks(ns) if task["_id"] != args["id"]]
    await _delete_first(migrations, ns, [t for t in earlier if _is_in_way(t, args, low, high)])
    if await stranded.has_stranded(migrations, ns, lambda _count: yield_point(), (low, high)):
        raise stranded.refusal(ns, migrations.identity.shard_name)
    definition = ns, args["uuid"], args["options"], args["indexes"]
    try:
        await make_part(migrations, *definition)
    except MongoError as error:
        if not earlier or error.code == Code.OPERATION_FAILED:
            raise
        await _delete_first(migrations, ns, earlier)  # outdated orphans can violate a new index
        await make_part(migrations, *definition)
    await migrations.sharding.records.write(
        put=[
            (
                names.DELETIONS,
                {
                    "_id": args["id"],
                    "nss": ns,
                    "collectionUuid": args["uuid"],
                    "donorShardId": args["fromShard"],
                    "range": args["range"],
                    "keyPattern": args["key"],
                    "whenToClean": "now",
                    "timestamp": migrations.clock.tick(),
                    "pending": True,
                    RECORDED: Int64(0),
                    stranded.ONLY_COPIES: True,
                    stranded.FIRST_VALUES: True,
                },
            )
        ]
    )


def _is_in_way(task: Document, args: Document, low: bytes, high: bytes) -> bool:
    """Return whether a range deletion would delete the copies of an incoming range."""
    if task["collectionUuid"] != args["uuid"]:
        return True
    start, end = KeyPattern(args["key"]).range_of(task["range"])
    return start < high and low < end


async def _delete_first(migrations: Migrations, ns: str, tasks: list[Document]) -> None:
    try:
        async with asyncio.timeout(_DELETION_SECONDS):
            await delete_now(migrations, tasks)
    except TimeoutError:
        raise MongoError(
            Code.CHUNK_RANGE_CLEANUP_PENDING,
            f"documents of an earlier migration are still to be deleted in the range of {ns}: a "
            "cursor that was opened before that migration may still be reading them",
        ) from None


async def take(migrations: Migrations, args: Document) -> None:
    """Apply a batch of current documents, removed `_id`s and retryable-write records."""
    found = migrations.incoming.get(bytes(args["id"]))
    if found is None:
        raise _unknown_migration()
    found.seen = math.inf  # the donor is not silent while it waits for a large batch to be applied
    try:
        await _take(migrations, found, args)
    finally:
        found.seen = migrations.world.clock.monotonic()


@pausable
async def _take(migrations: Migrations, found: IncomingMigration, args: Document) -> None:
    db, _, name = found.ns.partition(".")
    collection = migrations.storage.engine.collection(db, name)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{found.ns} was dropped")

    def check() -> None:
        if migrations.incoming.get(bytes(args["id"])) is not found:
            raise _unknown_migration()

    removed = [row["_id"] for row in args["removed"]]
    if collection.is_timeseries:
        found.measurements = found.measurements or Copies(migrations.storage.engine, collection)
        await found.measurements.take({"origins": [], **args, "changed": removed}, check)
    else:
        await put_copies(
            migrations.sharding, migrations.storage, collection, bytes(args["documents"]), check
        )
        check()
        # The donor reports every changed document that is not in the range now.
        records = [collection.by_id(collection.id_key(identifier)) for identifier in removed]
        await delete_orphans(
            migrations.sharding,
            migrations.storage.engine,
            collection,
            found.copies_among(records),
            "migration",
            check,
        )
    for row in args["sessions"]:
        await migrations.storage.engine.throttle()
        store_session(migrations.storage, row)


def _unknown_migration() -> MongoError:
    return MongoError(UNKNOWN_MIGRATION, "no such migration is in progress")


async def put_copies(
    sharding: ShardingState,
    storage: Storage,
    collection: Collection,
    blob: bytes,
    check: Callable[[], None],
) -> None:
    """Upsert concatenated BSON documents by `_id`.

    `check` runs before each write unit and raises if the transfer has been abandoned.
    """
    raws = list(bson_codec.split(blob))
    for span in units.spans(list(map(len, raws))):
        await storage.engine.throttle()
        raw = raws[span.start]
        if len(raw) >= LARGE_BYTES and await _put_large(sharding, storage, collection, raw, check):
            continue
        while True:
            await collection.until_free()
            check()
            if (conflict := _put_all(sharding, storage, collection, raws[span])) is None:
                break
            await _end_of(conflict)
        await yield_point()


async def _put_large(
    sharding: ShardingState,
    storage: Storage,
    collection: Collection,
    raw: bytes,
    check: Callable[[], None],
) -> bool:
    """Upsert a large document. Return False if it needs the checks of `_put_all`."""
    document = await decoded(raw)
    id_key = collection.id_key(with_single_id(document)["_id"])
    old = collection.by_id(id_key)
    is_new = old is None or old.raw != raw
    new = raw, document
    copy = await compute_copy(storage.engine, collection, old, new, "migration") if is_new else None
    await collection.until_free()
    check()
    own, latest = sharding.ownership(collection.ns), collection.by_id(id_key)
    if copy is None or (latest is not None and latest.raw == raw):  # the batch was sent again
        return latest is not None and latest.raw == raw and (own is None or not own.owns(document))
    if old is not None and own is not None and own.owns(copy.old_document):
        return False
    with storage.engine.unit("migration") as unit:
        is_applied = copy.apply(unit, latest)
        unit.commit()
    return is_applied


async def _end_of(conflict: IntentConflictError) -> None:
    """Wait for a transaction that holds a write intent on the same `_id`.

    The wait is short because the donor may be blocking writes in its critical section.
    """
    try:
        async with asyncio.timeout(_INTENT_WAIT_SECONDS):
            await conflict.holder.ended.wait()
    except TimeoutError:
        raise conflict from None


def _put_all(
    sharding: ShardingState, storage: Storage, collection: Collection, raws: list[bytes]
) -> IntentConflictError | None:
    """Upsert documents in one write unit, stopping at and returning the first intent conflict."""
    own = sharding.ownership(collection.ns)
    unit = storage.engine.unit("migration")
    try:
        if insert_copies(unit, collection, raws):
            return None
        for raw in raws:
            document = bson_codec.decode(raw)
            record = collection.by_id(collection.id_key(with_single_id(document)["_id"]))
            if record is not None and own is not None and own.owns(record.document()):
                if collection.intents is not None:  # a shard key update may be moving it away
                    collection.intents.check_decided([record.rid])
                raise MongoError(
                    Code.DUPLICATE_KEY,
                    f"a document with the same _id is on both shards of {collection.ns}",
                    extra={"keyPattern": {"_id": 1}, "keyValue": {"_id": document["_id"]}},
                )
            if record is None:
                unit.insert(collection, raw, document)
            elif record.raw != raw:
                unit.update(collection, record, raw, document)
    except IntentConflictError as conflict:
        return conflict
    finally:
        unit.commit()
    return None


def store_session(storage: Storage, row: Document) -> None:
    """Record the donor's retryable-write results for a session, in an entry without effects."""
    engine = storage.engine
    lsid, number = SessionId.read(row["lsid"]), int(row["txnNumber"])
    known = engine.sessions.get(lsid)
    if known is not None and known.txn_number > number:
        return
    results = {
        statement: run["result"]
        for run in row["statements"]
        for statement in range(run["first"], run["last"] + 1)
    }
    if results and known is not None and known.txn_number == number:
        for statement in known.results_in_range(min(results), max(results)):
            results.pop(statement, None)
    if not results:
        return
    with engine.unit("migration") as unit:
        for identifier, result in results.items():
            unit.statement(identifier, result)
        unit.commit(lsid=lsid, txn_number=number)


async def end(migrations: Migrations, args: Document) -> None:
    """Apply the outcome that the donor reports."""
    migrations.incoming.pop(bytes(args["id"]), None)
    if args["committed"]:
        await migrations.sharding.refresh(args["ns"])
        return
    await activate_deletion(migrations, args["id"])


async def activate_deletion(migrations: Migrations, identifier: Any) -> None:
    """Activate a pending range deletion."""
    task = migrations.sharding.records.find(names.DELETIONS, identifier)
    if task is not None and task.get("pending"):
        await migrations.sharding.records.write(put=[(names.DELETIONS, _activated(task))])
    migrations.wake.set()


async def resolve_incoming(migrations: Migrations, *, besides: bytes = b"") -> None:
    """Ask the config server whether the migrations that appear to be incoming have ended.

    Callers do this before rejecting a conflicting operation, so that a donor that failed to report
    its outcome does not block them.
    """
    for identifier, known in list(migrations.incoming.items()):
        if identifier == besides:
            continue
        with contextlib.suppress(MongoError):  # if unknown, it counts as running
            reply = await migrations.sharding.fetch_outcome(known.ns, Binary(identifier, 4))
            if reply.get("outcome") is None or migrations.incoming.get(identifier) is not known:
                continue
            del migrations.incoming[identifier]
            task = migrations.sharding.records.find(names.DELETIONS, Binary(identifier, 4))
            if task is not None:
                await resolve(migrations, task)


async def resolve(migrations: Migrations, task: Document) -> None:
    """Resolve an incoming migration whose donor never reported the outcome.

    The recipient writes the fence itself, after which the migration can no longer commit. It then
    derives the outcome from the ownership, because an old outcome record may have been pruned.
    """
    if bytes(task["_id"]) in migrations.incoming:
        return
    await outcomes.fence(migrations, task["_id"])
    reply = await migrations.sharding.fetch_metadata(task["nss"])
    await migrations.sharding.records.ready()
    if (
        task["nss"] in migrations.sharding.sections.closed
        or bytes(task["_id"]) in migrations.incoming
    ):
        return  # ownership is changing; the range deleter tries again later
    engine = migrations.storage.engine
    with engine.unit() as unit:
        migrations.sharding.store_ownership(unit, task["nss"], reply.get("ownership"))
        left = migrations.sharding.records.find(names.DELETIONS, task["_id"])
        if left is not None and left.get("pending"):
            migrations.sharding.records.put(unit, names.DELETIONS, _activated(left))
        unit.commit()
    await engine.committed(engine.log_end)
    migrations.wake.set()


def _activated(task: Document) -> Document:
    return {name: value for name, value in task.items() if name != "pending"}
