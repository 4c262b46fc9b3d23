"""The recipient's side of a migration: it takes copies and owns nothing until the commit.

Before the first copy a pending range deletion is logged. It goes when the shard learns that it
owns the range (`ShardingState.refresh`), and becomes a deletion when the migration was aborted.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any, Final

from bson.binary import Binary

from psdb_base import bson_codec, order
from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.migration import outcomes
from psdb_shardsvr.migration.context import Incoming, Migrations
from psdb_shardsvr.migration.copies import Copies, insert_copies
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.state import ShardingState
from psdb_store.records.collection import Collection
from psdb_store.transactions.write_intents import IntentConflictError

NOT_UNDER_WAY: Final = Code.COMMAND_FAILED
"""A recipient's answer about a migration that another primary of it had begun to take."""
_UNIT_DOCUMENTS: Final = 256
_DELETION_SECONDS: Final = 60.0
_LOOK_SECONDS: Final = 0.05
_CLAIMED_SECONDS_MAX: Final = 5.0


async def start(migrations: Migrations, args: Document) -> None:
    """Get ready for a migration: the collection, its indexes, the pending range deletion."""
    ns, identifier = args["ns"], args["id"]
    await settle_incoming(migrations, besides=bytes(identifier))
    for busy, known in list(migrations.incoming.items()):
        if busy != bytes(identifier) and known.donor == args["fromShard"]:
            # A shard donates once at a time: it has given the other one up, or stepped down.
            migrations.incoming.pop(busy)
            task = migrations.sharding.records.find(names.DELETIONS, Binary(busy, 4))
            if task is not None:
                migrations.coordinators.spawn(resolve(migrations, task))
    busy_with = next(iter(migrations.incoming), bytes(identifier))
    if migrations.donating is not None or busy_with != bytes(identifier):
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS, "another migration of this shard is under way"
        )
    now = migrations.world.clock.monotonic()
    migrations.incoming[bytes(identifier)] = Incoming(ns, args["fromShard"], now)
    try:
        await _prepare(migrations, args)
    except BaseException:
        migrations.incoming.pop(bytes(identifier), None)
        raise


async def _prepare(migrations: Migrations, args: Document) -> None:
    ns = args["ns"]
    pattern = KeyPattern(args["key"])
    low, high = (pattern.bound_key(args["range"][side]) for side in ("min", "max"))
    own = migrations.sharding.ownership(ns)
    if own is not None and own.ranges.overlaps(low, high):
        await migrations.sharding.refresh(ns)
        own = migrations.sharding.ownership(ns)
        if own is not None and own.ranges.overlaps(low, high):
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                f"this shard owns a part of the range to be moved of {ns}",
            )
    await _wait_for_deletions(migrations, ns, pattern, low, high, bytes(args["id"]))
    await make_collection(
        migrations.storage, migrations.catalog, ns, args["uuid"], args["options"], args["indexes"]
    )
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
                },
            )
        ]
    )


async def _wait_for_deletions(
    migrations: Migrations, ns: str, pattern: KeyPattern, low: bytes, high: bytes, own: bytes
) -> None:
    """Wait until no deletion is left that overlaps the range: it would take the copies away."""
    key = pattern.bound_key
    for _ in range(int(_DELETION_SECONDS / _LOOK_SECONDS)):
        if not any(
            key(task["range"]["min"]) < high and low < key(task["range"]["max"])
            for task in migrations.sharding.tasks(ns)
            if bytes(task["_id"]) != own
        ):
            return
        migrations.wake.set()
        await asyncio.sleep(_LOOK_SECONDS)
    raise MongoError(
        Code.CHUNK_RANGE_CLEANUP_PENDING,
        f"documents of an earlier migration are still to be deleted in the range of {ns}",
    )


async def make_collection(
    storage: Storage,
    catalog: LocalCatalog,
    ns: str,
    uuid: Any,
    options: Document,
    indexes: list[Document],
) -> Collection:
    """Make a part of a sharded collection here, with uuid, options and indexes of the others."""
    db, _, name = ns.partition(".")
    collection: Collection | None = storage.engine.collection(db, name)
    if collection is not None and bytes(collection.uuid) != bytes(uuid):
        if collection.count:
            raise MongoError(
                Code.INVALID_UUID, f"another collection {ns} with documents is on this shard"
            )
        await catalog.change(storage.engine.drop_collection(collection, "migration"))
        collection = None
    if collection is None:
        collection = await catalog.change(
            storage.engine.create_collection(db, name, options, bytes(uuid), "migration")
        )
    for spec in indexes:
        await catalog.change(storage.engine.create_index(collection, spec))
    return collection


async def take(migrations: Migrations, args: Document) -> None:
    """Take a batch: documents as they are now, `_id`s of those that are gone, sessions."""
    found = migrations.incoming.get(bytes(args["id"]))
    if found is None:
        raise _not_under_way()
    db, _, name = found.ns.partition(".")
    found.seen = migrations.world.clock.monotonic()
    collection = migrations.storage.engine.collection(db, name)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{found.ns} was dropped")

    def check() -> None:
        if migrations.incoming.get(bytes(args["id"])) is not found:
            raise _not_under_way()

    removed = [row["_id"] for row in args["removed"]]
    if collection.is_timeseries:
        found.measurements = found.measurements or Copies(migrations.storage.engine, collection)
        await found.measurements.take({"origins": [], **args, "changed": removed}, check)
    else:
        await put_copies(
            migrations.sharding, migrations.storage, collection, bytes(args["documents"]), check
        )
        check()
        _remove_all(migrations.sharding, migrations.storage, collection, removed)
    for row in args["sessions"]:
        note_session(migrations.storage, row)


def _not_under_way() -> MongoError:
    return MongoError(NOT_UNDER_WAY, "no such migration is under way")


async def put_copies(
    sharding: ShardingState,
    storage: Storage,
    collection: Collection,
    blob: bytes,
    check: Callable[[], None],
) -> None:
    """Insert or replace documents, given one after the other, by their `_id`.

    Before each unit `check` is asked, which raises when they are not wanted any more.
    """
    raws = list(bson_codec.split(blob))
    for at in range(0, len(raws), _UNIT_DOCUMENTS):
        await storage.engine.throttle()
        check()
        while (
            claimed := _put_all(sharding, storage, collection, raws[at : at + _UNIT_DOCUMENTS])
        ) is not None:
            await _end_of(claimed)
            check()
        await asyncio.sleep(0)


async def _end_of(claimed: IntentConflictError) -> None:
    """Wait for a transaction that is giving this shard a document with the same `_id`.

    Not for long: the donor may keep its writers waiting meanwhile.
    """
    try:
        async with asyncio.timeout(_CLAIMED_SECONDS_MAX):
            await claimed.holder.ended
    except TimeoutError:
        raise claimed from None


def _put_all(
    sharding: ShardingState, storage: Storage, collection: Collection, raws: list[bytes]
) -> IntentConflictError | None:
    """Put documents in one unit; return what stands in the way of the others, if something does."""
    own = sharding.ownership(collection.ns)
    unit = storage.engine.unit("migration")
    try:
        if insert_copies(unit, collection, raws):
            return None
        for raw in raws:
            document = bson_codec.decode(raw)
            record = collection.by_id(order.key(document["_id"], collection.collation))
            if record is not None and own is not None and own.owns(record.document()):
                raise MongoError(
                    Code.DUPLICATE_KEY,
                    f"a document with the same _id is on both shards of {collection.ns}",
                    extra={"keyPattern": {"_id": 1}, "keyValue": {"_id": document["_id"]}},
                )
            if record is None:
                unit.insert(collection, raw, document)
            elif record.raw != raw:
                unit.update(collection, record, raw, document)
    except IntentConflictError as claimed:
        return claimed
    finally:
        unit.commit()
    return None


def _remove_all(
    sharding: ShardingState, storage: Storage, collection: Collection, identifiers: list[Any]
) -> None:
    """Delete copies. What the shard owns itself, under the same `_id`, is left alone."""
    own = sharding.ownership(collection.ns)
    with storage.engine.unit("migration") as unit:
        for identifier in identifiers:
            record = collection.by_id(order.key(identifier, collection.collation))
            if record is not None and not (own is not None and own.owns(record.document())):
                unit.delete(collection, record)
        unit.commit()


def note_session(storage: Storage, row: Document) -> None:
    """Take over what a session has done at the donor, as an entry without effect."""
    engine = storage.engine
    lsid, number = SessionId.read(row["lsid"]), int(row["txnNumber"])
    known = engine.sessions.get(lsid)
    if known is not None and known.txn_number > number:
        return
    news = {
        statement: run["result"]
        for run in row["statements"]
        for statement in range(run["first"], run["last"] + 1)
    }
    if news and known is not None and known.txn_number == number:
        for statement in known.results_about(min(news), max(news)):
            news.pop(statement, None)
    if not news:
        return
    with engine.unit("migration") as unit:
        for identifier, result in news.items():
            unit.statement(identifier, result)
        unit.commit(lsid=lsid, txn_number=number)


async def end(migrations: Migrations, args: Document) -> None:
    """Learn the outcome."""
    migrations.incoming.pop(bytes(args["id"]), None)
    if args["committed"]:
        await migrations.sharding.refresh(args["ns"])
        return
    await make_deletion(migrations, args["id"])


async def make_deletion(migrations: Migrations, identifier: Any) -> None:
    """Turn a pending range deletion into one that is to be done."""
    task = migrations.sharding.records.find(names.DELETIONS, identifier)
    if task is not None and task.get("pending"):
        await migrations.sharding.records.write(put=[(names.DELETIONS, _to_be_done(task))])
    migrations.wake.set()


async def settle_incoming(migrations: Migrations, *, besides: bytes = b"") -> None:
    """Find out whether the migrations to here that are taken to run have ended meanwhile.

    Whoever is refused because of one asks; a donor that could not tell the end does not matter
    then.
    """
    for identifier, known in list(migrations.incoming.items()):
        if identifier == besides:
            continue
        with contextlib.suppress(MongoError):  # nobody can say: it counts as running
            reply = await migrations.peers.config.command(
                "admin",
                {
                    "_configsvrGetOwnership": 1,
                    "ns": known.ns,
                    "shard": migrations.identity.shard_name,
                    "id": Binary(identifier, 4),
                },
            )
            if reply.get("outcome") is None or migrations.incoming.get(identifier) is not known:
                continue
            del migrations.incoming[identifier]
            task = migrations.sharding.records.find(names.DELETIONS, Binary(identifier, 4))
            if task is not None:
                await resolve(migrations, task)


async def resolve(migrations: Migrations, task: Document) -> None:
    """Find out how a migration to here ended of which nobody has told the end.

    The recipient writes the fence itself: what is not committed then never will be. So what is
    owned from then on tells the end; an outcome may be so old that it was forgotten.
    """
    if bytes(task["_id"]) in migrations.incoming:
        return
    await outcomes.fence(migrations, task["_id"])
    reply = await migrations.sharding.news_of(task["nss"])
    await migrations.sharding.records.ready()
    if (
        task["nss"] in migrations.sharding.sections.closed
        or bytes(task["_id"]) in migrations.incoming
    ):
        return  # what is owned changes just now: it is looked at once more
    engine = migrations.storage.engine
    with engine.unit() as unit:
        migrations.sharding.note_ownership(unit, task["nss"], reply.get("ownership"))
        left = migrations.sharding.records.find(names.DELETIONS, task["_id"])
        if left is not None and left.get("pending"):
            migrations.sharding.records.put(unit, names.DELETIONS, _to_be_done(left))
        unit.commit()
    await engine.committed(engine.log_end)
    migrations.wake.set()


def _to_be_done(task: Document) -> Document:
    return {name: value for name, value in task.items() if name != "pending"}
