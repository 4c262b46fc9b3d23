"""Writes to a sharded collection that bypass the routers.

A shard filters orphans only while it may have any. A direct write can store a shard key that the
shard does not own, so the collection is first marked as having stranded documents. The mark
precedes the write in the log: every member that has the document also hides it from routers.
"""

from __future__ import annotations

from collections.abc import Coroutine
from contextlib import nullcontext
from typing import Any

from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.auth.grants import Access
from psdb_server.auth.targets import targets_of
from psdb_server.dispatch.command import Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding.documents import DELETED, HAS_STRANDED
from psdb_shardsvr.sharding.state import ShardingState


class DirectWrites:
    """Middleware that marks the sharded collections to which an unrouted command writes."""

    def __init__(self, sharding: ShardingState, storage: Storage) -> None:
        self._sharding = sharding
        self._storage = storage

    def marked(self, run: Run) -> Run:
        def write(request: Request) -> Coroutine[Any, Any, Reply]:
            is_routed = request.routed
            if is_routed or not self._sharding.has_sharded_collections:
                return run(request)
            return self._mark_and_run(run, request)

        return write

    def needs_no_mark(self, template: RequestTemplate, routed: RoutingMetadata | None) -> bool:
        return routed is not None or not self._lacks_mark(template.ns)

    def _lacks_mark(self, ns: str) -> bool:
        return self._sharding.ownership(ns) is not None and not self._sharding.has_stranded(ns)

    async def _mark_and_run(self, run: Run, request: Request) -> Reply:
        lock, in_transaction = self._storage.fsync_lock, request.generic.autocommit is not None
        for db, name, access in targets_of(request):
            if access is Access.WRITE and self._lacks_mark(ns := f"{db}.{name}"):
                # Any other write has passed the fsync lock already.
                async with lock.passage(request.op) if in_transaction else nullcontext():
                    await self._mark(ns)
        reply: Reply = await run(request)
        return reply

    async def _mark(self, ns: str) -> None:
        records = self._sharding.records
        await records.ready()
        row = records.find(DELETED, ns) or {"_id": ns, "ranges": []}
        with self._storage.engine.unit() as unit:
            records.put(unit, DELETED, {**row, HAS_STRANDED: True})
            unit.commit()
