"""The conditions under which a read command may be answered by a lookup instead of a plan."""

from __future__ import annotations

from psdb_base.scheduling.large_requests import is_large_request
from psdb_query.context import Collation
from psdb_server.dispatch.command import Request
from psdb_shardsvr.member import Member
from psdb_shardsvr.planning.lookup_plans import Order, has_lookups
from psdb_shardsvr.planning.lookups import Lookup, bind_lookup
from psdb_store.records.collection import Collection
from psdb_store.records.states import State


def lookup_state(request: Request[Member], collection: Collection | None) -> State | None:
    """Return the state that a command reads, unless orphans or query settings need the planner."""
    member = request.node
    if collection is None or not has_lookups(collection) or is_large_request():
        return None
    if member.settings.query_settings() or not member.versions.shows_all(request):
        return None
    return member.collections.state_of(request.op, collection)


def collation_of(request: Request[Member], collection: Collection) -> Collation | None:
    """Return the compiled collation of a command, which defaults to its collection's."""
    spec = request.args.get("collation")
    return request.node.contexts.context(spec).collation if spec else collection.collation


def query_lookup(request: Request[Member], collection: Collection, wanted: Order) -> Lookup | None:
    """Return the lookup for the `query` of a count or distinct."""
    state, args = lookup_state(request, collection), request.args
    if state is None:
        return None
    collation, hint = collation_of(request, collection), args.get("hint")
    return bind_lookup(request.op, state, args.get("query", {}), wanted, hint, collation)
