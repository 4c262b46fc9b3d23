"""Commands that rewrite a collection: `compact`, `reIndex` and the conversions to capped."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.numeric import clamp_to_long
from psdb_server.arguments.collection_options import CAPPED_BYTES_MAX
from psdb_server.arguments.fields import is_number
from psdb_server.arguments.kinds import within
from psdb_server.arguments.namespaces import check_collection_name, check_new_collection_name
from psdb_server.arguments.numbers import shortest
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.capped import capped_options
from psdb_shardsvr.catalog.collections import dropped, not_on_view
from psdb_shardsvr.commands.ddl.copies import copy_documents
from psdb_shardsvr.commands.ddl.indexes import describe_index
from psdb_shardsvr.commands.diagnostics.stats import free_bytes
from psdb_shardsvr.commands.targets import existing_collection
from psdb_shardsvr.member import Member
from psdb_shardsvr.transactions.waiting import wait_as_for_lock
from psdb_store.indexes.builds import refill_in_slices
from psdb_store.maintenance import compact as rewrite
from psdb_store.records.collection import Collection


async def compact(request: Request[Member]) -> Reply:
    """Rewrite a collection's data file without its obsolete lines."""
    member = request.node
    if request.db in ("admin", "config", "local") and request.target.startswith("system."):
        raise MongoError(Code.ILLEGAL_OPERATION, "can't compact a system namespace")
    collection = existing_collection(request)
    if request.args.get("dryRun"):
        return {"estimatedBytesFreed": shortest(free_bytes(collection))}
    await member.engine.checkpoint()
    before = collection.storage_size_bytes
    enough = request.args.get("freeSpaceTargetMB", 0) * 2**20
    if free_bytes(collection) > enough:
        await rewrite(member.engine, collection)
    return {"bytesFreed": shortest(max(0, before - collection.storage_size_bytes))}


async def re_index(request: Request[Member]) -> Reply:
    """Rebuild all indexes of a collection from its documents."""
    if request.node.replica_set is not None:
        raise MongoError(
            Code.ILLEGAL_OPERATION, "reIndex is only allowed on a standalone mongod instance."
        )
    collection = existing_collection(request)
    while collection.busy is not None:
        await collection.busy.wait()
        collection = existing_collection(request)
    await rebuild_indexes(collection)
    count = len(collection.indexes)
    return {
        "nIndexesWas": count,
        "nIndexes": count,
        "indexes": [describe_index(index) for index in collection.indexes.values()],
    }


async def rebuild_indexes(collection: Collection) -> None:
    """Refill every ready index from the documents, in slices. Writers wait meanwhile."""
    await collection.until_free()
    with collection.blocking_writes():
        for index in list(collection.secondary):
            if index.ready:
                await refill_in_slices(collection, index, YIELD_DOCUMENTS)
    if collection.id_index is not None and collection.id_index.needs_updates:
        collection.id_index.fill([])  # it is built again on demand


async def _source(request: Request[Member], name: str) -> Collection:
    """Return the collection to copy, once it is not busy."""
    db = request.db
    collection = await request.node.collections.ready(request.op, db, name, Access.METADATA)
    if collection is None and db not in request.node.engine.databases():
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"database {db} not found")
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"source collection {db}.{name} does not exist")
    if collection.is_view:
        raise not_on_view(collection)
    if collection.is_timeseries:
        raise not_on_view(collection)
    return collection


def _capped(request: Request[Member]) -> Document:
    """Return the new capped collection's options. Raises InvalidOptions (72) without a size."""
    size: Any = request.args.get("size")
    if not is_number(size) or clamp_to_long(size) < 1:
        raise MongoError(Code.INVALID_OPTIONS, "Capped collection size must be greater than zero")
    return capped_options({"capped": True, "size": _SIZE(size, "size")})


_SIZE: Final = within(1, CAPPED_BYTES_MAX)
_KEPT_OPTIONS: Final = (
    *("changeStreamPreAndPostImages", "collation", "indexOptionDefaults", "storageEngine"),
    *("validationAction", "validationLevel", "validator"),
)


async def _fill_capped(
    request: Request[Member], source: Collection, name: str, options: Document
) -> Collection:
    """Create a capped copy of a collection, dropping it again on failure."""
    member = request.node
    options |= {name: source.options[name] for name in _KEPT_OPTIONS if name in source.options}
    made = await member.catalog.change(member.engine.create_collection(source.db, name, options))
    try:
        await copy_documents(request, source, made)
    except BaseException:
        await member.catalog.change(member.engine.drop_collection(made))
        raise
    return made


async def convert_to_capped(request: Request[Member]) -> Reply:
    """Replace a collection with a capped copy. Only the `_id_` index is kept."""
    member = request.node
    name = check_collection_name(request.db, request.target)
    options = _capped(request)
    if (
        name.startswith("system.")
        or member.collections.latest(request.op, request.db, name) is not None
    ):
        # MongoDB copies into a temporary collection with this name, which may be invalid.
        check_new_collection_name(request.db, f"tmpXXXXX.convertToCapped.{name}")
    names, transactions = [f"{request.db}.{name}"], member.engine.transactions
    with transactions.block_new_use(names):
        # The copy must include the writes of open transactions.
        await wait_as_for_lock(request.op, transactions.wait_until_unused(names))
        source = await _source(request, name)
        with source.blocking_writes():
            await _replace_with_capped(request, source, options)
    await member.cursors.fail(source.ns, dropped(source))
    return {}


async def _replace_with_capped(
    request: Request[Member], source: Collection, options: Document
) -> None:
    engine, change, block = request.node.engine, request.node.catalog.change, source.busy

    def check_unchanged(_target: Collection | None) -> None:
        """The rename outlives an interrupted command, whose writers have then been released."""
        if source.busy is not block:
            raise MongoError(Code.INTERRUPTED, f"{source.ns} may have changed since its copy")

    async def swap() -> None:
        try:
            await engine.rename_collection(
                made, source.db, source.name, drop_target=True, check=check_unchanged, held=block
            )
        except MongoError:
            await engine.drop_collection(made)
            raise

    temporary = f"tmp.convertToCapped.{request.node.world.random.uuid().hex()}"
    made = await _fill_capped(request, source, temporary, options)
    await change(swap())


async def clone_as_capped(request: Request[Member]) -> Reply:
    """Copy a collection's documents into a new capped one."""
    member = request.node
    name: Any = request.target
    target: Any = request.args.get("toCollection")
    for field, value in ((request.command.name, name), ("toCollection", target)):
        if type(value) is not str:
            raise MongoError(Code.TYPE_MISMATCH, f"'{field}' must be of type String")
    if "$" in check_collection_name(request.db, name):
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid source collection name: {name}")
    check_new_collection_name(request.db, target)
    options = _capped(request)
    if member.collections.latest(request.op, request.db, target) is not None:
        raise MongoError(
            Code.NAMESPACE_EXISTS,
            f"cloneCollectionAsCapped failed - destination collection {request.db}.{target} "
            f"already exists. source collection: {request.db}.{name}",
        )
    source = await _source(request, name)
    with source.blocking_writes():
        await _fill_capped(request, source, target, options)
    reply: Document = {}
    return reply


COMMANDS = (
    bind("cloneCollectionAsCapped", clone_as_capped),
    bind("compact", compact),
    bind("convertToCapped", convert_to_capped),
    bind("reIndex", re_index),
)
