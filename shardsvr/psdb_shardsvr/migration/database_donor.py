"""The donor side of `movePrimary`, which moves a database to another primary shard.

The unsharded collections are copied behind the database's write barrier, which is closed to reads
only for the commit. If the move commits, the donor drops them before it leaves that section.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.scheduling.scheduler import awaited
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.collections import PROFILE, dropped
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.donor import session_parts
from psdb_shardsvr.migration.section_holder import holder_of
from psdb_shardsvr.sharding import documents as names
from psdb_store.records.collection import Collection

type Send = Callable[[Document], Awaitable[Document]]
"""Runs a command on the recipient shard."""
_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 4 * 1024 * 1024


async def clone_database(migrations: Migrations, op: Operation, args: Document) -> None:
    """Copy the unsharded collections to the recipient while writes to them are blocked."""
    identifier, db = args["id"], args["database"]
    holder = holder_of(migrations, identifier)
    if holder is None or (section := holder.section) is None:
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS,
            f"{db} cannot be copied outside its critical section",
        )
    section.busy += 1
    try:
        send = partial(migrations.peers.hand_over, args["toHost"])
        sharded = args["sharded"]
        command: Document = {"_shardsvrArrive": 1, "id": identifier, "database": db}
        await send({**command, "step": "begin", "sharded": sharded})
        cloned = [
            source
            for source in migrations.storage.engine.collections(db)
            if source.ns not in sharded and source.name != PROFILE  # each shard has its own
        ]
        async for rows in session_parts(migrations.storage):  # for retries of writes executed here
            await send(
                {"_shardsvrTakeCopies": 1, "id": identifier, "ns": f"{db}.", "sessions": rows}
            )
            op.check()
        for collection in cloned:
            with awaited():
                await _clone(op, send, identifier, collection)
        await send({**command, "step": "end"})
        spec = migrations.sharding.records.find(names.COORDINATORS, identifier)
        if spec is None:
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS, f"this move of database {db} was aborted"
            )
        moved = [{"ns": source.ns, "uuid": source.uuid} for source in cloned]
        await migrations.sharding.records.write(
            put=[(names.COORDINATORS, {**spec, "cloned": moved})]
        )
    finally:
        section.busy -= 1


async def _clone(op: Operation, send: Send, identifier: Any, collection: Collection) -> None:
    await send(
        {
            "_shardsvrMakePart": 1,
            "id": identifier,
            "ns": collection.ns,
            "uuid": collection.uuid,
            "options": collection.stored_options,
            "indexes": [index.spec for name, index in collection.indexes.items() if name != "_id_"],
        }
    )
    after: int | None = None
    while not collection.is_view:
        records = collection.scan(after, _BATCH_DOCUMENTS)
        if not records:
            break
        size, raws = 0, []
        for record in records:
            raws.append(record.raw)
            after, size = record.rid, size + len(record.raw)
            if size > _BATCH_BYTES:
                break
        await send(
            {
                "_shardsvrTakeCopies": 1,
                "id": identifier,
                "ns": collection.ns,
                "documents": Binary(b"".join(raws)),
            }
        )
        await op.yield_point(len(raws))


async def drop_moved_collections(
    migrations: Migrations, identifier: Any, database: Document | None
) -> None:
    """Drop the copied collections if the database now has another primary shard."""
    spec = migrations.sharding.records.find(names.COORDINATORS, identifier)
    if database is None or database["primary"] == migrations.identity.shard_name or spec is None:
        return
    # The placement comes first, or a secondary would report the collections as empty.
    await migrations.sharding.records.write(remove=[(names.DATABASES, spec["ns"])])
    engine = migrations.storage.engine
    is_visible = Former.MOVE_PRIMARY_DROPS.applies(migrations.sharding.optimizations.version)
    origin = "" if is_visible else "migration"
    for row in spec.get("cloned", ()):
        db, _, name = row["ns"].partition(".")
        collection = engine.collection(db, name)
        if collection is not None and bytes(collection.uuid) == bytes(row["uuid"]):
            await migrations.cursors.fail(row["ns"], dropped(collection))
            await migrations.catalog.change(engine.drop_collection(collection, origin))
