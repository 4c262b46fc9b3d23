"""Resolution of the collection that a command names in its first field."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_query.stages.events.change_stream import is_change_stream
from psdb_server.arguments.namespaces import BUCKETS, check_collection_name
from psdb_server.auth.targets import means_series
from psdb_server.declarations.model import Kind
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.collections import PROFILE, VIEWS, check_writable_name, not_on_view
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection


def name_of(request: Request[Member]) -> str:
    """Return the validated collection name from the command's first field."""
    name = check_collection_name(request.db, request.target)
    if name.startswith(BUCKETS):
        name = _without_buckets(request, name)
    if "$" in name and request.command.rejects_dollar:
        raise MongoError(
            Code.INVALID_NAMESPACE, f"Invalid collection name specified '{request.db}.{name}'"
        )
    if request.command.retryable and name in (PROFILE, VIEWS):
        check_writable_name(request.db, name)
    # A batch reports a mismatch as a write error of each statement.
    if "collectionUUID" in request.args and not request.command.statements:
        request.node.collections.check_uuid(
            request.op, request.db, name, request.args.get("collectionUUID")
        )
    return name


def _without_buckets(request: Request[Member], name: str) -> str:
    """Return the time series if a request on its buckets applies to that, or else `name`.

    Raises CommandNotSupported (115) for a change of single buckets, or a stream of their changes.
    """
    db, command = request.db, request.command
    if (series := request.node.catalog.series_of(db, name)) is None:
        return name
    # A router renames a write itself, since the versions that it sends must be those of the series.
    if means_series(request) and not (command.writes and request.routed):
        return series.name
    if command.kind is Kind.READ and not is_change_stream(request.args.get("pipeline", [])):
        return name
    raise MongoError(
        Code.COMMAND_NOT_SUPPORTED,
        f"PSDB keeps measurements without buckets: use {series.ns} instead of {db}.{name}",
    )


def find_collection(request: Request[Member]) -> Collection | None:
    """Return the collection that a command names, or None."""
    return request.node.collections.get(request.op, request.db, name_of(request))


def existing_collection(request: Request[Member]) -> Collection:
    """Return the collection that a command names.

    Raises NamespaceNotFound (26) if it is missing, or CommandNotSupportedOnView (166) for a view.
    """
    collection = find_collection(request)
    if collection is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND, f"Collection [{request.db}.{request.target}] not found."
        )
    if collection.is_view:
        raise not_on_view(collection)
    return collection
