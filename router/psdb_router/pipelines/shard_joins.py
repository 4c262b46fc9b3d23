"""Runs a `$lookup`, and the `$group` behind it, on the shards that have the joined documents.

The router sends blocks of its input there, and receives only partial groups. It thus never handles
the joined documents, and no shard routes a request. A block is sent, still encoded, to
`$documents`. A join on a shard key has one block for each shard. The router runs the same stages
itself on documents whose matches may lie on several shards, or have moved meanwhile.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable
from itertools import compress
from typing import Final, Protocol

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId
from msgspec import Struct

from psdb_base.documents import paths
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode_all
from psdb_base.encoding.document_arrays import array_of
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.accumulators.keys import key_of
from psdb_query.accumulators.table import UNORDERED
from psdb_query.pipeline_split import SplitPipeline, split_join
from psdb_query.stages.encoding import encode_batches
from psdb_query.stages.fragments import ACCEPTS_FRAGMENTS
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.joins.hash_join import local_values
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.joins.subqueries import may_serve
from psdb_query.stages.model import Run, close, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.statistics import Report
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import IndexCache
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget, on_primary_shard
from psdb_router.passthrough import Passthrough
from psdb_router.pipelines.shard_batches import BATCH_DOCUMENTS, documents_of, statistics_of
from psdb_router.reads.merged_cursors import ShardCursor, close_all, open_shard_cursors

_BLOCK_BYTES: Final = 128 * 1024
_SENT_BYTES_MAX: Final = 2 * 1024 * 1024
_SAMPLED_DOCUMENTS: Final = 100
_MANY_MATCHES: Final = 8
_VARIABLE: Final = "psdbJoinedBlock"
"""Holds a block, which the shard would otherwise parse as a part of the pipeline."""
_ROUTER: Final = ""
_ROUTED_TYPES: Final = frozenset((Binary, DatetimeMS, Int64, ObjectId, bytes, int, str))
"""A value of these types has the same shard key as everything that it matches."""
_COMMON_VALUES: Final = [None, ""]
"""Values that a hashed index finds, unlike a sparse index or one with another collation."""

type Block = list[bytes]


class Routing(Protocol):
    """The part of `RouterPorts` that reaches the shards."""

    passthrough: Passthrough
    routing: RoutingTable
    indexes: IndexCache

    def foreign(self, database: str, collection: str) -> ForeignSource: ...


class ShardJoin(Struct, frozen=True):
    """One execution of the two results of `split_join`, for an `aggregate` command body.

    Attributes:
        targets: The shards that join, with the versions of the joined collections.
        route: Returns the shard with all matches of each document, or `_ROUTER`.
    """

    ports: Routing
    body: Document
    partial: Pipeline
    merger: Pipeline
    targets: dict[str, RoutingMetadata]
    route: Callable[[Batch], list[str]] | None

    @staticmethod
    async def of(ports: Routing, body: Document, split: SplitPipeline) -> ShardJoin | None:
        """Return None if the router must join."""
        if type(body["aggregate"]) is not str or not split.is_plain:
            return None
        if (parts := split_join(split.merger)) is None:
            return None
        op, context = ports.passthrough.op, split.merger.context.expressions
        if op.transaction or op.snapshot or ports.passthrough.body.get("apiStrict"):
            return None  # these restrict a command without a collection
        if _VARIABLE in context.variables or any(db != body["$db"] for db, _ in parts[0].foreign):
            return None
        placements = {".".join(ns): await ports.routing.find(*ns) for ns in parts[0].foreign}
        if isinstance(first := next(iter(placements.values())), ChunkMap):
            name, route = "joinByShardKey", _route_by_shard_key(parts[0], first)
            owners = first.owners if route else ()
            targets = {
                shard: RoutingMetadata.of_sources({first.ns: first.routed(shard)})
                for shard in owners
            }
        else:
            name, route, targets = "joinOnShard", None, _primary_shard(placements)
        if targets and await _has_indexes(ports.indexes, parts[0]) and context.uses(name):
            return ShardJoin(ports, body, *parts, targets, route)
        return None

    def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        return self.merger.run(self._partial_groups(source, run), run)

    def explain(self, report: Report) -> list[Document]:
        """Return the stages that replace those of the router's part."""
        remote = [
            report.describe(each) | {"runsOn": [*self.targets]} for each in self.partial.stages
        ]
        return [*remote, *map(report.describe, self.merger.stages)]

    async def _partial_groups(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        # An oversized document makes its block too large to send, so the router joins it.
        encoded = encode_batches(run.ports, source, lambda raw: (raw,))
        try:
            first: Block = await anext(encoded, [])
            encoded = _chained(first, encoded)
            if await self._repeats_many_matches(first):
                decoded = (decode_all(block) async for block in encoded)
                async for batch in self.partial.run(decoded, run):
                    yield batch
                return
            async for shard, block in self._blocks(encoded):
                cursor = None if shard == _ROUTER else await self._send(shard, block, run)
                if cursor is None:
                    async for batch in self.partial.run(rechunk(decode_all(block)), run):
                        yield batch
                    continue
                try:
                    async for batch in documents_of(cursor, run.ports):
                        yield batch
                finally:
                    await close_all([cursor])
        finally:
            await close(source)

    async def _repeats_many_matches(self, sample: Block) -> bool:
        """Return whether each block would fetch the same many matches, which a router caches."""
        join, collation = self.partial.stages[0], self.partial.context.expressions.collation
        assert isinstance(join, LookupStage)
        local, path = join.equality or ("", "")
        if path == "_id" or len(sample) < _SAMPLED_DOCUMENTS:
            return False
        documents = decode_all(sample[:_SAMPLED_DOCUMENTS])
        values = [v for each in documents for v in local_values(each, paths.split(local))[:1]]
        distinct = [*{key_of(value, collation): value for value in values}.values()]
        if len(distinct) == len(values):
            return False
        foreign, probed = self.ports.foreign(join.database, join.collection), distinct[:4]
        entries = await foreign.index_entries(path, probed, collation)
        return entries is not None and entries >= _MANY_MATCHES * len(probed)

    async def _blocks(self, source: AsyncIterator[Block]) -> AsyncIterator[tuple[str, Block]]:
        """Regroup batches into blocks, and yield each with the server that is to join it."""
        blocks: dict[str, Block] = defaultdict(list)
        sizes: Counter[str] = Counter()
        async for batch in source:
            for shard, part in self._partition(batch).items():
                blocks[shard] += part
                sizes[shard] += sum(map(len, part))
                if sizes[shard] >= _BLOCK_BYTES:
                    is_small = sizes.pop(shard) <= _SENT_BYTES_MAX
                    yield shard if is_small else _ROUTER, blocks.pop(shard)
        for shard, block in blocks.items():
            yield shard, block

    def _partition(self, batch: Block) -> dict[str, Block]:
        if self.route is None:
            return dict.fromkeys(self.targets, batch)
        parts: dict[str, Block] = defaultdict(list)
        for shard, document in zip(self.route(decode_all(batch)), batch, strict=True):
            parts[shard].append(document)
        return parts

    async def _send(self, shard: str, block: Block, run: Run) -> ShardCursor | None:
        """Open a cursor on the partial groups of a block. Return None if the shard declines."""
        body, passthrough = self.body, self.ports.passthrough
        variables: Document = body.get("let") or {}
        command: Document = {
            "aggregate": 1,
            "pipeline": [{"$documents": f"$${_VARIABLE}"}, *self.partial.spec],
            "let": {**variables, _VARIABLE: array_of(block)},
            "cursor": {"batchSize": BATCH_DOCUMENTS},
            "fromRouter": True,
            **ACCEPTS_FRAGMENTS,
            **{name: body[name] for name in ("allowDiskUse", "collation") if name in body},
            **passthrough.for_read(),
        }
        try:
            target = await self.ports.routing.shard(shard), self.targets[shard]
            if run.report is not None or run.work is not None:
                (explained,) = await statistics_of(passthrough, body["$db"], command, [target])
                self._record(explained, run)
            return (await open_shard_cursors(passthrough, body["$db"], command, [target]))[0][0]
        except MongoError as error:
            ns = ".".join(self.partial.foreign[0])
            if error.code == Code.SHARD_NOT_FOUND or self.ports.routing.invalidate_for(error, ns):
                return None
            raise

    def _record(self, explained: Document, run: Run) -> None:
        """Add a shard's work on one block to the statistics of an `explain`."""
        if run.work is not None:
            run.work.add(explained)
        if run.report is not None:  # the shard's list starts with the stages of `$documents`
            for stage, shown in zip(
                self.partial.stages[::-1], explained["stages"][::-1], strict=False
            ):
                run.report.add(stage, shown)


async def _chained(first: Block, rest: AsyncIterator[Block]) -> AsyncIterator[Block]:
    if first:
        yield first
    async for block in rest:
        yield block


def _primary_shard(placements: dict[str, ChunkMap | ShardTarget]) -> dict[str, RoutingMetadata]:
    """Return the primary shard as the only target if it has all the collections, or else none."""
    shards, versions = set(), {}
    for ns, target in placements.items():
        if not on_primary_shard(target) or target.is_foreign or target.routed is None:
            return {}
        shards.add(target.shard)
        versions[ns] = target.routed
    return {shards.pop(): RoutingMetadata.of_sources(versions)} if len(shards) == 1 else {}


def _route_by_shard_key(partial: Pipeline, chunks: ChunkMap) -> Callable[[Batch], list[str]] | None:
    """Return the `route` for a single join on the shard key, if the order of input is irrelevant.

    The matches of a value are all in one chunk, so its owner meets no orphans.
    """
    join, *others, group = partial.stages
    assert isinstance(join, LookupStage)
    assert isinstance(group, GroupStage)
    local, foreign = join.equality or ("", "")
    if chunks.pattern.names != (foreign,) or "." in foreign or "timeseriesFields" in chunks.row:
        return None
    names = {accumulator.name for accumulator in group.accumulators.values()}
    if any(stage.foreign for stage in others) or not names <= UNORDERED:
        return None
    parts = paths.split(local)
    types = _ROUTED_TYPES - {str} if partial.context.expressions.collation else _ROUTED_TYPES

    def route(batch: Batch) -> list[str]:
        values = [local_values(document, parts) for document in batch]
        has_key = [len(each) == 1 and type(each[0]) in types for each in values]
        keys = [{foreign: each[0]} for each in compress(values, has_key)]
        owners = iter(chunks.shards_for_inserts(keys))
        return [next(owners) if is_routed else _ROUTER for is_routed in has_key]

    return route


async def _has_indexes(indexes: IndexCache, partial: Pipeline) -> bool:
    """Return whether each join has an index. Otherwise every block would repeat a scan."""
    collation = partial.context.expressions.collation
    for stage in partial.stages:
        if isinstance(stage, LookupStage) and stage.equality is not None:
            specs = await indexes.of(stage.database, stage.collection)
            path = stage.equality[1]
            if not any(may_serve(spec, path, _COMMON_VALUES, collation) for spec in specs):
                return False
    return True
