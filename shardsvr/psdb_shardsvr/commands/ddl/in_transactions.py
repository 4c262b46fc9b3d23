"""`create` and `createIndexes` in a transaction, whose new collections are private until commit."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_server.dispatch.command import Request
from psdb_server.sessions.transactions import not_supported
from psdb_shardsvr.catalog.collections import private_collection
from psdb_shardsvr.commands.targets import find_collection, name_of
from psdb_shardsvr.member import Member
from psdb_store.indexes import specifications
from psdb_store.records.collection import Collection
from psdb_store.transactions.transaction import Transaction

_KINDS = {"timeseries": "time-series collection", "viewOn": "view"}


def create(request: Request[Member], options: Document) -> Document:
    """Create a collection that becomes visible when the transaction commits."""
    _check_read_concern(request)
    for name, kind in _KINDS.items():
        if name in options:
            raise not_supported(f"Cannot create a {kind} in a multi-document transaction.")
    _check_new_name(request)
    known = find_collection(request)
    if known is not None:
        raise MongoError(Code.NAMESPACE_EXISTS, f"Collection {known.ns} already exists.")
    request.node.catalog.check_database_case(request.db)
    request.op.check_write_block(request.db)
    transaction: Transaction | None = request.op.snapshot
    assert transaction is not None
    transaction.make(request.db, name_of(request), options)
    return {}


def create_indexes(request: Request[Member], specs: list[Document]) -> Document:
    """Create indexes on an empty collection that the transaction itself created."""
    _check_read_concern(request)
    transaction: Transaction | None = request.op.snapshot
    assert transaction is not None
    collection = find_collection(request)
    is_new = collection is None
    if collection is None:
        _check_new_name(request)
        collection = private_collection(request.op, request.db, name_of(request))
    before = len(collection.indexes)
    checked = [specifications.check(spec, collection.options.get("collation")) for spec in specs]
    missing = [spec for spec in checked if not _has(collection, spec)]
    if missing:
        _check_empty(transaction, collection)
    for spec in missing:
        if not _has(collection, spec):
            transaction.add_index(collection, spec)
    reply: Document = {
        "numIndexesBefore": before,
        "numIndexesAfter": len(collection.indexes),
        "createdCollectionAutomatically": is_new,
    }
    return reply if missing else {**reply, "note": "all indexes already exist"}


def _check_new_name(request: Request[Member]) -> None:
    if name_of(request).startswith("system."):
        raise not_supported(
            f"Cannot create system collection {request.op.ns} within a transaction."
        )


def _check_read_concern(request: Request[Member]) -> None:
    """Raise InvalidOptions (72) unless the transaction's read concern level is `local`."""
    assert request.generic.lsid is not None
    read_concern = request.node.transactions.latest[request.generic.lsid].read_concern
    if read_concern.get("level", "local") != "local":
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"Command {request.command.name} does not support this transaction's "
            f"{text_of({'readConcern': read_concern})} :: caused by :: read concern not supported",
        )


def _has(collection: Collection, spec: Document) -> bool:
    known = [index.spec for index in collection.indexes.values()]
    return specifications.same_or_conflict(known, spec) is not None


def _check_empty(transaction: Transaction, collection: Collection) -> None:
    if transaction.made.get(collection.ns) is not collection:
        kind = "existing"
    elif transaction.state(collection).records:
        kind = "non-empty"
    else:
        return
    raise not_supported(
        f"Cannot create new indexes on {kind} collection {collection.ns} in a multi-document "
        "transaction."
    )
