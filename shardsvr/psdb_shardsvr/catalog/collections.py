"""Finding collections for commands: by name, through views, made when first written."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query.stages.touched import foreign_names
from psdb_server.arguments.namespaces import (
    BUCKETS,
    check_collection_name,
    check_new_collection_name,
)
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_shardsvr.maintenance.profiler import PROFILE
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection
from psdb_store.transactions.transaction import Transaction

VIEW_DEPTH_MAX: Final = 20


def member_of(request: Request) -> Member:
    """Return the request's node as the member it is."""
    node = request.node
    assert isinstance(node, Member)
    return node


def name_of(request: Request) -> str:
    """Return the checked collection name of the command's first field."""
    name = check_collection_name(request.db, request.target)
    if name.startswith(BUCKETS):
        check_buckets(member_of(request), request.db, name)
    if "$" in name and request.command.name in _LEGAL_NAMES_ONLY:
        raise MongoError(
            Code.INVALID_NAMESPACE, f"Invalid collection name specified '{request.db}.{name}'"
        )
    if "collectionUUID" in request.args and request.command.name not in _TOLD_EACH:
        check_uuid(request, request.db, name)
    return name


_TOLD_EACH: Final = frozenset({"delete", "insert", "update"})
"""Commands whose statements each fail by themselves for another `collectionUUID`."""
_LEGAL_NAMES_ONLY: Final = frozenset(
    {"count", "delete", "distinct", "find", "findAndModify", "update"}
)
"""Commands that refuse a name no collection may have; to the others there is none."""


def check_uuid(request: Request, db: str, name: str, uuid: Any = None) -> None:
    """Raise 361 unless a name is that of the collection with an id, `collectionUUID` by default."""
    wanted = request.args.get("collectionUUID") if uuid is None else uuid
    if wanted is None:
        return
    engine = member_of(request).engine
    found = engine.collection(db, name)
    if found is not None and not found.is_view and bytes(found.uuid) == bytes(wanted):
        return
    actual = next((c.name for c in engine.collections(db) if bytes(c.uuid) == bytes(wanted)), None)
    raise MongoError(
        Code.COLLECTION_UUID_MISMATCH,
        "Collection UUID does not match that specified",
        extra={
            "db": db,
            "collectionUUID": wanted,
            "expectedCollection": name,
            "actualCollection": actual,
        },
    )


def check_buckets(member: Member, db: str, name: str) -> None:
    """Raise 115 for MongoDB's own collection behind a time-series one: there are no buckets."""
    collection = member.engine.collection(db, name.removeprefix(BUCKETS))
    if collection is not None and collection.is_timeseries:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED,
            f"PSDB keeps measurements without buckets: use {collection.ns} instead of {db}.{name}",
        )


def find_collection(request: Request) -> Collection | None:
    """Return the collection a command names, None when there is none."""
    return member_of(request).collection(request.op, request.db, name_of(request))


def existing_collection(request: Request) -> Collection:
    """Return the collection a command names; 26 when there is none, 166 for a view."""
    collection = find_collection(request)
    if collection is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND, f"Collection [{request.db}.{request.target}] not found."
        )
    if collection.is_view:
        raise not_on_view(collection)
    return collection


def not_on_view(collection: Collection) -> MongoError:
    """Return the error for a command that does not work on views."""
    return MongoError(
        Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"Namespace {collection.ns} is a view, not a collection"
    )


def dropped(collection: Collection) -> MongoError:
    """Return the error for a cursor whose collection is gone."""
    return MongoError(
        Code.QUERY_PLAN_KILLED, f"collection dropped. UUID {collection.uuid.as_uuid()}"
    )


def not_the_views(view: Collection) -> MongoError:
    """Return the error for a pipeline whose collation is not that of a view it reads."""
    return MongoError(
        Code.OPTION_NOT_SUPPORTED_ON_VIEW, f"Cannot override a view's default collation: {view.ns}"
    )


def check_writable_name(db: str, name: str) -> None:
    """Raise 73 for a collection that the server alone writes."""
    if name == PROFILE:
        raise MongoError(Code.INVALID_NAMESPACE, f"cannot write to '{db}.{name}'")


async def collection_for_write(
    member: Member, db: str, name: str, op: Operation | None = None
) -> Collection:
    """Return a collection ready to be written, making it when it is not there.

    A transaction, whose operation `op` is, makes it for itself until it is committed.

    There is no await between this coroutine's return and the caller's next step, so what it
    saw still holds there.
    """
    check_writable_name(db, name)
    if op is not None and op.snapshot is not None and f"{db}.{name}" in op.snapshot.made:
        return made_inside(op, db, name)
    while True:
        collection = member.engine.collection(db, name)
        if collection is None:
            check_new_collection_name(db, name)
            check_database_case(member, db)
            if op is not None and op.snapshot is not None:
                return made_inside(op, db, name)
            await create_quietly(member, db, name, {})
            continue
        if collection.is_view:
            raise not_on_view(collection)
        if collection.busy is None:
            return collection
        await _until_free(member, collection, op)


def made_inside(op: Operation, db: str, name: str) -> Collection:
    """Return the collection that a transaction has made, or makes now."""
    transaction: Transaction | None = op.snapshot
    assert transaction is not None
    return transaction.made.get(f"{db}.{name}") or transaction.make(db, name, {})


async def ready(
    member: Member, db: str, name: str, op: Operation | None = None
) -> Collection | None:
    """Return an existing collection when no catalog change holds it, None without one."""
    while True:
        collection = (
            member.engine.collection(db, name) if op is None else member.collection(op, db, name)
        )
        if collection is None or collection.busy is None:
            return collection
        await _until_free(member, collection, op)


async def _until_free(member: Member, collection: Collection, op: Operation | None) -> None:
    """Wait for a change of the catalog that has a collection; a transaction not for long.

    Raises:
        MongoError: 24 for a transaction after `maxTransactionLockRequestTimeoutMillis`.

    """
    assert collection.busy is not None, "there is something to wait for"
    limit = member.parameters["maxTransactionLockRequestTimeoutMillis"]
    if op is None or op.snapshot is None or limit < 0:
        with waiting():
            await collection.busy
        return
    try:
        async with asyncio.timeout(limit / 1000):
            await collection.busy
    except TimeoutError:
        raise MongoError(
            Code.LOCK_TIMEOUT,
            f"Unable to acquire IX lock on '{{Collection : {collection.ns}}}' within {limit}ms.",
        ) from None


def check_database_case(member: Member, db: str) -> None:
    """Raise 13297 when there is a database whose name differs in case only."""
    if db in member.engine.catalog.by_name:
        return
    lowered = db.lower()
    for known in member.engine.databases():
        if known.lower() == lowered:
            raise MongoError(
                Code.DATABASE_DIFFER_CASE,
                f"db already exists with different case already have: [{known}] trying to create "
                f"[{db}]",
            )


async def create_collection(member: Member, db: str, name: str, options: Document) -> Collection:
    """Create a collection, with the index that a time-series one gets by itself.

    Raises MongoError 48 when the name is taken.
    """
    made = await member.catalog(member.engine.create_collection(db, name, options))
    if made.is_timeseries:
        from psdb_shardsvr.catalog.timeseries import first_index
        from psdb_store.indexes import specifications

        spec = first_index(options)
        if spec is not None:
            spec = specifications.check(spec, options.get("collation"))
            try:
                await member.catalog(member.engine.create_index(made, spec))
            except MongoError:
                if not made.dropped:
                    raise  # else it was there, and somebody has dropped it since
    return made


async def create_quietly(member: Member, db: str, name: str, options: Document) -> None:
    """Create a collection; another client may have been first."""
    try:
        await member.catalog(member.engine.create_collection(db, name, options))
    except MongoError as error:
        if error.code != Code.NAMESPACE_EXISTS:
            raise


def resolve_view(
    member: Member, db: str, collection: Collection
) -> tuple[str, list[Any], Document | None]:
    """Follow views down to a collection.

    Returns:
        The collection's name, the pipeline to put before the caller's, the view's collation.

    Raises:
        MongoError: 165 when views are nested too deep.

    """
    pipeline: list[Any] = []
    collation: Document | None = collection.options.get("collation")
    current: Collection | None = collection
    name = collection.name
    for _ in range(VIEW_DEPTH_MAX):
        if current is None or not current.is_view:
            return name, pipeline, collation
        name = current.options["viewOn"]
        pipeline = [*current.options.get("pipeline", []), *pipeline]
        current = member.engine.collection(db, name)
    raise MongoError(
        Code.VIEW_DEPTH_LIMIT_EXCEEDED,
        f"View depth too deep or view cycle detected; maximum depth is {VIEW_DEPTH_MAX}",
    )


def is_spread(member: Member, db: str, name: str, depth: int = 0) -> bool:
    """Tell whether a collection is sharded, or a view that reads one that is."""
    if member.sharding.ownership(f"{db}.{name}") is not None:
        return True
    collection = member.engine.collection(db, name)
    if collection is None or not collection.is_view or depth > VIEW_DEPTH_MAX:
        return False
    base, pipeline, _collation = resolve_view(member, db, collection)
    return any(
        is_spread(member, *pair, depth + 1) for pair in [(db, base), *foreign_names(pipeline, db)]
    )


def full_collation(member: Member, spec: Document) -> Document:
    """Return a collation with all its fields, as the catalog keeps and shows it."""
    collation: Any = member.context(spec).collation
    return {"locale": "simple"} if collation is None else collation.document()
