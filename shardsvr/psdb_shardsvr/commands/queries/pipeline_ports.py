"""Creation of a request's `Ports`, through which its pipeline reads and writes collections."""

from __future__ import annotations

from functools import partial

from psdb_query.search.model import SearchSource
from psdb_server.dispatch.command import Request
from psdb_shardsvr.commands.diagnostics.stages import source_rows
from psdb_shardsvr.member import Member
from psdb_shardsvr.pipelines.ports import Ports
from psdb_shardsvr.search.source import LocalSource
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_store.records.collection import Collection


def ports_for(
    request: Request[Member], scope: ShardScope | None = None, *, validates: bool = True
) -> Ports:
    member = request.node
    rows = partial(source_rows, member)
    return Ports(
        member.pipelines,
        request.op,
        scope,
        rows,
        partial(_open_search, member),
        validates=validates,
        through_router=bool(request.routed),
    )


def _open_search(member: Member, ports: Ports, collection: Collection) -> SearchSource:
    return LocalSource(member.search_indexes, ports, collection, member.identity.shard_name or "")
