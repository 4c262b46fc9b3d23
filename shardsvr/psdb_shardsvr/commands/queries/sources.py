"""The `ReadSource` that a read command addresses."""

from __future__ import annotations

from psdb_base.scheduling.large_requests import is_large_request
from psdb_server.auth.targets import placed_as
from psdb_server.dispatch.command import Request
from psdb_shardsvr.member import Member
from psdb_shardsvr.planning.index_lookup_plans import has_lookups
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.collection import Collection


def source_of(request: Request[Member], collection: Collection) -> ReadSource:
    state = request.node.collections.state_of(request.op, collection)
    name = placed_as(request.command, str(request.target))
    return ReadSource(request.op, state, request.node.acquisitions.scope(request, name))


def prepared_source(request: Request[Member], collection: Collection | None) -> ReadSource | None:
    """Return the source for a prepared read, unless query settings rule one out."""
    member = request.node
    if collection is None or not has_lookups(collection) or is_large_request():
        return None
    if member.settings.query_settings():
        return None
    is_allowed = member.optimizations.allows("preparedStatements")
    return source_of(request, collection) if is_allowed else None
