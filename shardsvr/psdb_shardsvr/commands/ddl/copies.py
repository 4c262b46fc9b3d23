"""Copies of a collection, and the rename to another database, which is one.

Change streams and oplog readers of the target database have never seen the documents. As in
MongoDB, they are therefore inserted into a temporary collection there, while writers of the source
wait. One log entry then renames the copy and drops the source.
"""

from __future__ import annotations

from contextlib import suppress

from psdb_base.errors import Code, MongoError
from psdb_server.arguments.namespaces import RENAME_SUFFIX
from psdb_server.dispatch.command import Request
from psdb_shardsvr.member import Member
from psdb_shardsvr.transactions.waiting import wait_as_for_lock
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.writer import Writer
from psdb_store.catalog_changes import TargetCheck
from psdb_store.errors import CollectionReplacedError
from psdb_store.records.collection import Collection


async def copy_documents(request: Request[Member], source: Collection, target: Collection) -> None:
    """Copy a collection's documents in their order. A capped target may evict the oldest."""
    engine = request.node.engine
    after: int | None = None
    writer = Writer(engine, request.op, request.command.name)
    while records := source.scan(after, units.DOCUMENTS_MAX):
        raws = [record.raw for record in records]
        del raws[units.fitting(list(map(len, raws))) :]
        after = records[len(raws) - 1].rid
        await request.node.inserts.fill(writer, WriteTarget(target, None), raws, fills=False)


async def rename_by_copy(
    request: Request[Member],
    source: Collection,
    db: str,
    name: str,
    drop_target: bool,
    check: TargetCheck,
) -> None:
    """Rename a collection to `name` in another database, with a new UUID."""
    engine, ns = request.node.engine, source.ns
    names = [ns, f"{db}.{name}"]
    with engine.transactions.block_new_use(names):
        await wait_as_for_lock(request.op, engine.transactions.wait_until_unused(names))
        # Two renames in opposite directions would deadlock if one waited while it held its source.
        while busy := _busy(source, engine.collection(db, name)):
            await wait_as_for_lock(request.op, busy.until_free())
        if source.dropped or source.ns != ns:
            # The command starts again, and finds out whether another collection has the name.
            raise CollectionReplacedError(Code.NAMESPACE_NOT_FOUND, f"ns not found: {ns}")
        with source.blocking_writes():
            await _replace_by_copy(request, source, db, name, drop_target, check)


def _busy(*collections: Collection | None) -> Collection | None:
    return next((c for c in collections if c is not None and c.busy is not None), None)


async def _replace_by_copy(
    request: Request[Member],
    source: Collection,
    db: str,
    name: str,
    drop_target: bool,
    check: TargetCheck,
) -> None:
    engine, change, block = request.node.engine, request.node.catalog.change, source.busy
    temporary = f"tmp{request.node.world.random.uuid().hex()[:5]}{RENAME_SUFFIX}"

    def check_unchanged(target: Collection | None) -> None:
        """The rename outlives an interrupted command, whose writers have then been released."""
        if source.busy is not block:
            raise MongoError(Code.INTERRUPTED, f"{source.ns} may have changed since its copy")
        check(target)

    async def discard() -> None:
        with suppress(MongoError):  # the original error is the one to report
            await engine.drop_collection(copy)

    async def swap() -> None:
        try:
            await engine.rename_collection(
                copy, db, name, drop_target, check=check_unchanged, held=block, original=source
            )
        except MongoError:
            await discard()
            raise

    uuid = request.message.replayed
    copy = await change(engine.create_collection(db, temporary, source.options, uuid))
    try:
        for index in list(source.indexes.values()):
            if index.spec["name"] not in copy.indexes:
                await change(engine.create_index(copy, index.spec))
        await copy_documents(request, source, copy)
        if source.search_indexes is not None:
            await change(engine.adopt_search_indexes(copy, source.search_indexes))
            await request.node.search_indexes.wait_for_builds(copy, request.op)
    except BaseException:
        await change(discard())
        raise
    await change(swap(), request.op)
