"""Runs a `$lookup`, and the `$group` behind it, on the shard that has the joined collections.

The router sends blocks of its input there, and receives only partial groups. It thus never handles
the joined documents, and the shard routes no request. A block is an ordinary `aggregate` over
`$documents`. If a collection moves meanwhile, the router runs the same stages on the block itself.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final, Protocol

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.pipeline_split import SplitPipeline, split_join
from psdb_query.sizes import size_of
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.joins.subqueries import may_serve
from psdb_query.stages.model import Run, close, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_router.catalog.collections import IndexCache
from psdb_router.catalog.routing_table import RoutingTable, on_primary_shard
from psdb_router.catalog.stale_retry import retry_on_stale
from psdb_router.passthrough import Passthrough
from psdb_router.pipelines.shard_batches import BATCH_DOCUMENTS, documents_of
from psdb_router.reads.merged_cursors import ShardCursor, open_shard_cursors
from psdb_server.peers.shards import Shard

_BLOCK_BYTES: Final = 128 * 1024
_SENT_BYTES_MAX: Final = 2 * 1024 * 1024
"""Sizes are estimates, which count a character as one byte."""
_VARIABLE: Final = "psdbJoinedBlock"
"""Holds a block, so that the shard compiles the pipeline once."""


class Routing(Protocol):
    """The part of `RouterPorts` that reaches the shards."""

    passthrough: Passthrough
    routing: RoutingTable
    indexes: IndexCache


class ShardJoin(Struct, frozen=True):
    """One execution of the two results of `split_join`, for an `aggregate` command body."""

    ports: Routing
    body: Document
    partial: Pipeline
    merger: Pipeline
    context: Run

    @staticmethod
    async def of(
        ports: Routing, body: Document, split: SplitPipeline, run: Run
    ) -> ShardJoin | None:
        """Return None if the router must join, as for `explain`, which counts each stage's work."""
        if not split.is_plain or run.report is not None or run.work is not None:
            return None
        op = ports.passthrough.op
        if op.transaction or op.snapshot or ports.passthrough.body.get("apiStrict"):
            return None  # these restrict a command without a collection
        if _VARIABLE in run.env or (parts := split_join(split.merger)) is None:
            return None
        join = ShardJoin(ports, body, *parts, run)
        is_possible = await join.endpoint() is not None and await join.has_indexes()
        return (
            join if is_possible and split.merger.context.expressions.uses("joinOnShard") else None
        )

    async def endpoint(self) -> tuple[Shard, RoutingMetadata] | None:
        """Return the primary shard and the versions to check, if it has all joined collections."""
        channels, sources = set(), []
        for db, name in self.partial.foreign:
            target = await self.ports.routing.find(db, name)
            if db != self.body["$db"] or not on_primary_shard(target):
                return None
            if target.is_foreign or target.routed is None:
                return None
            channels.add(target.channel)
            sources.append({"ns": f"{db}.{name}", **target.routed.document})
        return (channels.pop(), RoutingMetadata(sources=sources)) if len(channels) == 1 else None

    async def has_indexes(self) -> bool:
        """Return whether each join has an index. Otherwise every block would repeat a scan."""
        collation = self.partial.context.expressions.collation
        for stage in self.partial.stages:
            if isinstance(stage, LookupStage) and stage.equality is not None:
                specs = await self.ports.indexes.of(stage.database, stage.collection)
                if not any(may_serve(spec, stage.equality[1], [], collation) for spec in specs):
                    return False
        return True

    def run(self, source: AsyncIterator[Batch]) -> AsyncIterator[Batch]:
        return self.merger.run(self._partial_groups(source), self.context)

    async def _partial_groups(self, source: AsyncIterator[Batch]) -> AsyncIterator[Batch]:
        try:
            async for block, size in _blocks(source):
                cursor = await self._send(block) if size <= _SENT_BYTES_MAX else None
                if cursor is None:
                    async for batch in self.partial.run(rechunk(block), self.context):
                        yield batch
                    continue
                try:
                    async for batch in documents_of(cursor, self.context.ports):
                        yield batch
                finally:
                    await cursor.close()
        finally:
            await close(source)

    async def _send(self, block: Batch) -> ShardCursor | None:
        body, passthrough = self.body, self.ports.passthrough
        variables: Document = body.get("let") or {}
        command: Document = {
            "aggregate": 1,
            "pipeline": [{"$documents": f"$${_VARIABLE}"}, *self.partial.spec],
            "let": {**variables, _VARIABLE: {"$literal": block}},
            "cursor": {"batchSize": BATCH_DOCUMENTS},
            "fromRouter": True,
            **{name: body[name] for name in ("allowDiskUse", "collation") if name in body},
            **passthrough.for_read(),
        }

        async def attempt() -> ShardCursor | None:
            if (endpoint := await self.endpoint()) is None:
                return None
            return (await open_shard_cursors(passthrough, body["$db"], command, [endpoint]))[0][0]

        return await retry_on_stale(self.ports.routing, ".".join(self.partial.foreign[0]), attempt)


async def _blocks(source: AsyncIterator[Batch]) -> AsyncIterator[tuple[Batch, int]]:
    """Combine batches, and yield each block with its size in bytes."""
    block: Batch = []
    size = 0
    async for batch in source:
        block += batch
        size += size_of(batch)
        if size >= _BLOCK_BYTES:
            yield block, size
            block, size = [], 0
    if block:
        yield block, size
