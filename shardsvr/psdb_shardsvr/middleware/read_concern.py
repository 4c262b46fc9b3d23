"""Middleware for the read concern levels `snapshot` and `linearizable`."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

from psdb_server.dispatch.command import Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.transactions.snapshot_reads import SnapshotReads

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet


class ReadConcernLayer:
    def __init__(
        self, storage: Storage, replica_set: ReplicaSet | None, snapshots: SnapshotReads
    ) -> None:
        self._storage = storage
        self._replica_set = replica_set
        self._snapshots = snapshots

    def at_level(self, run: Run) -> Run:
        async def confirmed(request: Request) -> Reply:
            reply: Reply = await run(request)
            await self.linearize()
            return reply

        def read(request: Request) -> Coroutine[Any, Any, Reply]:
            concern = request.generic.read_concern
            level = concern.get("level") if concern else None
            if level == "snapshot":
                return self._snapshots.run(request, run)
            return confirmed(request) if level == "linearizable" else run(request)

        return read

    async def linearize(self) -> None:
        """Wait until the data read is committed, and confirm that this member is still primary."""
        await self._storage.engine.committed(self._storage.engine.log_end)
        if self._replica_set is not None:
            await self._replica_set.waiters.linearize()
