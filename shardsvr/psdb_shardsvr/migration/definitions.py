"""The definition of a sharded collection on one shard: its UUID, options and indexes.

Invariant: all shards that own chunks have the same definition. Changes reach only those shards and
the primary shard, so a shard that has lost its last chunk keeps an outdated one. It therefore
adopts the sender's exactly, before it receives data again.

If two owners differ, only the operator knows which is right, so the migration fails. As in MongoDB,
an owner without documents first creates the indexes that it lacks. A TTL index is excepted, because
one that a direct client created on one shard would go on to delete the documents of another.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from psdb_base.collection_definitions import changed_fields
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.index_options import MAY_DIFFER
from psdb_server.arguments.namespaces import split_namespace
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding.documents import PARTS
from psdb_store.records.collection import Collection, split_options


def secondary_indexes(collection: Collection) -> list[Document]:
    return [index.spec for name, index in collection.indexes.items() if name != "_id_"]


async def make_part(
    migrations: Migrations, ns: str, uuid: Any, options: Document, indexes: list[Document]
) -> None:
    """Make a collection of which this shard is to own chunks, and record that it is the cluster's.

    If the attempt fails, a later drop can miss the empty part. The record lets another collection
    of that name replace it.
    """
    if await _vacate(migrations, ns, uuid, Code.INVALID_UUID) is None:
        await migrations.catalog.for_write("config", PARTS)
        await migrations.sharding.records.write(put=[(PARTS, {"_id": ns, "uuid": uuid})])
    await make_collection(migrations, ns, uuid, options, indexes)


def is_replaceable(migrations: Migrations, collection: Collection) -> bool:
    """Return whether a collection is an empty part that the cluster has made."""
    row = migrations.sharding.records.find(PARTS, collection.ns)
    return not collection.count and row is not None and bytes(row["uuid"]) == bytes(collection.uuid)


async def _vacate(migrations: Migrations, ns: str, uuid: Any, taken: Code) -> Collection | None:
    """Return the collection if it has this UUID. Drop another of its name, or raise `taken`."""
    engine = migrations.storage.engine
    collection = engine.collection(*split_namespace(ns))
    if collection is None or bytes(collection.uuid) == bytes(uuid):
        return collection
    if not is_replaceable(migrations, collection):
        raise in_the_way(ns, migrations.identity.shard_name, taken)
    await migrations.catalog.change(engine.drop_collection(collection, "migration"))
    return None


async def make_collection(
    migrations: Migrations,
    ns: str,
    uuid: Any,
    options: Document,
    indexes: list[Document],
    *,
    taken: Code = Code.INVALID_UUID,
) -> Collection:
    """Create or alter the local part of a collection, so that it has exactly this definition.

    Raises OperationFailed (96) if it owns chunks, and its definition is unfit for the data, and
    an error with the code `taken` if another collection has the name.
    """
    engine, change = migrations.storage.engine, migrations.catalog.change
    db, _, name = ns.partition(".")
    options, search_indexes = split_options(options)
    collection = await _vacate(migrations, ns, uuid, taken)
    if collection is None:
        created = engine.create_collection(db, name, options, bytes(uuid), "migration")
        collection = await change(created)
    own = migrations.sharding.ownership(ns)
    if own is not None and own.ranges and bytes(own.row["uuid"]) == bytes(uuid):
        added = [spec for spec in indexes if _may_add(collection, spec)]
        _check_fit(collection, options, [spec for spec in indexes if spec not in added])
        await _add_indexes(migrations, collection, added)
    else:
        await _adopt(migrations, collection, options, indexes)
    if search_indexes is not None:
        await change(engine.adopt_search_indexes(collection, search_indexes))
    return collection


def in_the_way(ns: str, shard: str | None, code: Code = Code.INVALID_UUID) -> MongoError:
    """Return the error for a collection that a move has not made, and therefore must not drop."""
    return MongoError(
        code,
        f"shard {shard} has another collection {ns}, which is not the cluster's. Connect to that "
        "shard, and rename or drop it there",
    )


async def _adopt(
    migrations: Migrations, collection: Collection, options: Document, indexes: list[Document]
) -> None:
    engine, change = migrations.storage.engine, migrations.catalog.change
    wanted = {spec["name"]: spec for spec in indexes}
    for index in [*collection.building.values(), *collection.indexes.values()]:
        if index.name != "_id_" and changed_fields(index.spec, wanted.get(index.name, {})):
            await change(engine.drop_index(collection, index.name, "migration"))
    while changed_fields(collection.options, options):
        await change(engine.set_options(collection, options, by="migration"))
    await _add_indexes(migrations, collection, indexes)


async def _add_indexes(
    migrations: Migrations, collection: Collection, indexes: list[Document]
) -> None:
    if missing := [spec for spec in indexes if spec["name"] not in collection.indexes]:
        await migrations.catalog.change(
            migrations.storage.engine.create_indexes(collection, missing, by="migration")
        )


def _may_add(collection: Collection, spec: Document) -> bool:
    """Return whether an owner may create an index of the donor."""
    if collection.count or collection.building or "expireAfterSeconds" in spec:
        return False
    local = secondary_indexes(collection)
    return all(spec["name"] != other["name"] and spec["key"] != other["key"] for other in local)


def _check_fit(collection: Collection, options: Document, indexes: Iterable[Document]) -> None:
    """Refuse documents that would lack an index here, or would expire although they should not."""
    local = {spec["name"]: spec for spec in secondary_indexes(collection)}
    unfit = [
        spec["name"]
        for spec in indexes
        if set(changed_fields(spec, local.pop(spec["name"], {}))).difference(MAY_DIFFER)
    ]
    unfit += [name for name, spec in local.items() if "expireAfterSeconds" in spec]
    if collection.options.get("expireAfterSeconds") != options.get("expireAfterSeconds"):
        unfit.append("expireAfterSeconds")
    if unfit:
        raise MongoError(
            Code.OPERATION_FAILED,
            "CannotCreateCollection (242): "  # MongoDB also names this cause only in the message
            f"aborting, the definition of {collection.ns} differs between the shards in: "
            f"{', '.join(unfit)}. Run checkMetadataConsistency with checkIndexes, and repeat the "
            "createIndexes, dropIndexes or collMod that did not reach all shards",
        )
