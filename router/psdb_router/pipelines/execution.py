"""Executes an aggregation pipeline that spans shards, or that uses collections on other shards.

Each shard runs the first part of the pipeline on the documents it owns. The router merges the
results and runs the rest, reading and writing other collections through its own routing. Shards
never route requests.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Final, NoReturn

from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query import columnar
from psdb_query.collation.spec import Collation as Compiled
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.dependencies import SEARCH_META
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.pipeline_split import SplitPipeline, merge_streams, split_pipeline
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_query.search.synonyms import uses_synonyms
from psdb_query.stages.encoding import encode_batches
from psdb_query.stages.fragments import ACCEPTS_FRAGMENTS
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.joins.subqueries import equals_any, may_serve
from psdb_query.stages.model import Run, empty
from psdb_query.stages.output_targets import MergeKey
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch, SpillFile
from psdb_query.stages.scan_order import ScanOrder, most_frequent
from psdb_query.stages.search_merge import ShardSearch
from psdb_query.stages.statistics import Work
from psdb_query.stages.table import STAGES
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import IndexCache
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.catalog.stale_retry import retry_on_stale
from psdb_router.catalog.targeting import shards_for
from psdb_router.passthrough import Passthrough
from psdb_router.pipelines.output import PipelineOutput
from psdb_router.pipelines.scan_orders import explained_orders
from psdb_router.pipelines.shard_batches import (
    BATCH_DOCUMENTS,
    as_results,
    batches_of,
    documents_of,
    statistics_of,
)
from psdb_router.pipelines.shard_joins import ShardJoin
from psdb_router.reads.collection_options import options_of
from psdb_router.reads.merged_cursors import ShardCursor, close_all, open_shard_cursors
from psdb_router.snapshot_reads import subquery_time
from psdb_router.writes.sharded_writes import ShardedWriter
from psdb_server.arguments.namespaces import BUCKETS, series_name
from psdb_server.auth.grants import Access
from psdb_server.dispatch.operations import Operation
from psdb_server.execution.scripting import Scripts
from psdb_server.execution.spill import Spill
from psdb_server.peers.shards import Shard
from psdb_server.prepared.compiler import Compiler
from psdb_server.query_contexts import QueryContext, QueryContexts, as_literals
from psdb_server.sessions.cursors import BatchSource, batch_size_of
from psdb_world.ports import World

_SHARD_OPTIONS: Final = ("collation", "let", "hint", "allowDiskUse", "collectionUUID")
_TOO_LARGE: Final = (10334, 13548, 4031700)
"""The errors of a shard whose part of a `$facet` exceeds a limit on sizes."""


class RouterPorts:
    """The `PipelinePorts` of a pipeline on the router: other collections, scripts, spill files.

    Attributes:
        passthrough: Sends the subrequests of the client's command.
        memory_bytes: The memory limit of a blocking stage.
        scripts: The JavaScript engine, if the router's part of the pipeline calls it.
    """

    def __init__(
        self,
        passthrough: Passthrough,
        routing: RoutingTable,
        writer: ShardedWriter,
        world: World,
        memory_bytes: int,
    ) -> None:
        self.random, self.new_object_id = world.random.random, world.random.object_id
        self.passthrough = passthrough
        self.routing = routing
        self.query = passthrough.query
        self.contexts = self.query.contexts
        self.memory_bytes = memory_bytes
        self.indexes = IndexCache(routing, passthrough.body.get("$readPreference"))
        self.views: dict[tuple[str, str], Pipeline | None] = {}
        self.scripts: Scripts | None = None
        self._disk, self._spill_sizes = world.disk, world.spill_sizes
        self._output = PipelineOutput(passthrough, routing, writer, self.indexes, world.random)

    @property
    def op(self) -> Operation:
        """The operation that currently runs the pipeline: the aggregate, then each getMore."""
        return self.passthrough.op

    def start(self, pipeline: Pipeline, env: Env) -> Run:
        """Return the context for the router's part of a pipeline."""
        engine = pipeline.context.expressions.javascript
        if isinstance(engine, Scripts) and engine.used and pipeline.dependencies.calls_scripts:
            self.scripts = self.scripts or engine
        may_spill = bool(self.passthrough.body.get("allowDiskUse", True))
        return Run(
            self,
            env,
            may_spill,
            self.memory_bytes,
            self._spill_sizes,
            scripted=self.scripts is not None,
        )

    async def yield_point(self, documents: int | None = None) -> None:
        await self.op.yield_point(documents, holds_batch=True)

    async def apply[T](self, work: Callable[[], T]) -> T:
        """Run `work` on the script thread if the pipeline calls JavaScript."""
        if self.scripts is None:
            return work()
        return await self.scripts.run(self.op, work)

    def spill(self) -> SpillFile:
        return Spill(self._disk, self._disk.open_temporary())

    def foreign(self, database: str, collection: str) -> ForeignSource:
        return RouterForeign(self, database, collection)

    def source(self, name: str, spec: Any, database: str, collection: str | None) -> NoReturn:  # noqa: ARG002
        raise _needs_shard(name)

    def search_source(self, database: str, collection: str) -> NoReturn:
        raise _needs_shard(f"searching {database}.{collection}")

    def geo_key(self, database: str, collection: str, key: str | None) -> NoReturn:  # noqa: ARG002
        raise _needs_shard("$geoNear")

    def matching(
        self,
        database: str,
        collection: str,
        spec: Document,
        env: Env,  # noqa: ARG002
    ) -> AsyncIterator[Batch]:
        return read_all(self, database, collection, spec)

    async def out(self, target: Any, batches: AsyncIterator[Batch]) -> None:
        await self._output.out(target, batches)

    async def check_output(self, stage: Any) -> MergeKey | None:
        return await self._output.check(stage.target)

    async def merge_key(self, target: Any) -> Any:
        return await self._output.merge_key(target)

    async def merge(self, target: Any, statements: Any, env: Env) -> MongoError | None:  # noqa: ARG002
        self.op.has_effect = True
        return await self._output.merge(target, statements)


def _needs_shard(feature: str) -> MongoError:
    return MongoError(
        Code.NOT_IMPLEMENTED, f"{feature} in a pipeline on the router is not supported by PSDB yet"
    )


class RouterForeign:
    """The `ForeignSource` through which `$lookup` and similar stages read from the shards."""

    time_series = None
    query_cost = 2

    def __init__(self, ports: RouterPorts, db: str, name: str) -> None:
        self._ports = ports
        self._db = db
        self._name = name
        self.survives_errors = ports.op.transaction is None
        self._latest: tuple[Callable[[], Pipeline], Run] | None = None
        """The latest query with a result: an empty one may have needed no index."""

    @property
    def examined(self) -> int:
        return self._ports.passthrough.examined

    async def size(self) -> int | None:
        owners = await self._owners()
        is_reached = self._ports.passthrough.reached.issuperset(owners)
        return await self._count_on(owners) if is_reached else None

    async def count(self, spec: Document, context: CompileContext, run: Run) -> int:  # noqa: ARG002
        collation = self._ports.passthrough.body.get("collation") or {"locale": "simple"}
        return await self._count_on(await self._owners(), query=spec, collation=collation)

    async def _owners(self) -> list[Shard]:
        routing = self._ports.routing
        placement = await routing.find(self._db, self._name)
        if isinstance(placement, ChunkMap):
            return [await routing.shard(name) for name in placement.owners]
        return [placement.channel]

    async def _count_on(self, shards: list[Shard], **fields: Any) -> int:
        """Count without a shard version, with which a shard would fetch to exclude orphans."""
        replies = [await each.command(self._db, {"count": self._name, **fields}) for each in shards]
        return sum(int(reply["n"]) for reply in replies)

    async def run(self, pipeline: Pipeline, run: Run) -> AsyncIterator[Batch]:
        """Run a pipeline on the collection, split like any other.

        If that is impossible, as on another engine, only a leading `$match` without variables is
        sent.
        """
        if await self._may_split(pipeline):
            batches = _run_split(self._ports, await self._command(pipeline, run.env), pipeline, run)
        elif (expanded := await self._expanded(pipeline)) is not None:
            stored = self._ports.foreign(self._db, expanded.context.collection or "")
            batches = stored.run(expanded, run)
        else:
            spec = _constant_filter(pipeline)
            batches = pipeline.run(read_all(self._ports, self._db, self._name, spec, run.work), run)
        self._latest = self._latest or (lambda: pipeline, run)
        async for batch in batches:
            self._latest = lambda: pipeline, run
            yield batch

    async def view(self) -> Pipeline | None:
        views, ns = self._ports.views, (self._db, self._name)
        if ns not in views:
            views[ns] = None if await self._is_collection() else await self._compile_view()
        if (view := views[ns]) is not None and (grants := self._ports.op.grants) is not None:
            grants.imply_view_sources(*ns, view.context.collection or "", list(view.spec))
        return views[ns]

    async def _expanded(self, pipeline: Pipeline) -> Pipeline | None:
        """Return a sub-pipeline on a view as one on its collection, if the router can run that."""
        view, context = await self.view(), pipeline.context
        if view is None or not pipeline.stages or pipeline.source_stage or view.source_stage:
            return None
        if view.foreign or view.dependencies.calls_scripts:
            return None  # the view's shard may be able to run all of it
        if view.context.expressions.collation != context.expressions.collation:
            return None  # `read_all` reports the conflict
        return self._after(view, pipeline) if context.expressions.uses("expandViews") else None

    def _after(self, view: Pipeline, pipeline: Pipeline) -> Pipeline:
        context = pipeline.context
        return compile_pipeline(
            [*view.spec, *pipeline.spec],
            context.expressions,
            database=self._db,
            collection=view.context.collection,
            place=context.place,
            depth=context.depth,
        )

    async def _compile_view(self) -> Pipeline | None:
        ports, ns = self._ports, (self._db, self._name)
        options = await options_of(await ports.routing.find(*ns), *ns, ports.passthrough.body)
        if "viewOn" not in options:
            return None
        name, stages = options["viewOn"], options.get("pipeline", [])
        if (inner := await ports.foreign(self._db, name).view()) is not None:
            name, stages = inner.context.collection, [*inner.spec, *stages]
        context = ports.contexts.without_client(options.get("collation"), scripts=True)
        body = {"aggregate": name, "pipeline": stages, "$db": self._db}
        try:
            return compile_request(ports.contexts, ports.routing, context, body)
        except MongoError as error:
            if is_interruption(error):
                raise
            return None  # a shard of another engine may support its stages

    async def _may_split(self, pipeline: Pipeline) -> bool:
        if pipeline.source_stage is not None:
            return STAGES[pipeline.source_stage.name].on_shard
        return pipeline.needs_index or (
            bool(pipeline.stages)
            and await self._is_collection()
            and pipeline.context.expressions.uses("splitSubPipeline")
        )

    async def _is_collection(self) -> bool:
        placement = await self._ports.routing.find(self._db, self._name)
        if isinstance(placement, ChunkMap):
            return True
        if self._name.startswith(BUCKETS):  # they list indexes, but are read as a view
            return False
        return not placement.is_foreign and bool(await self._ports.indexes.of(self._db, self._name))

    async def _command(self, pipeline: Pipeline, env: Env) -> Document:
        """Return the `aggregate` command that is equivalent to a sub-pipeline."""
        body: Document = {"aggregate": self._name, "pipeline": pipeline.spec, "$db": self._db}
        # Stages that use none of a join's variables run before those are bound.
        if variables := (env.keys() & pipeline.context.expressions.variables) - {SEARCH_META}:
            body["let"] = as_literals(sorted(variables), env)
        return body | await self._options()

    async def _options(self) -> Document:
        """Return the options of a subquery, whose collation overrides the collection's default."""
        options = self._ports.passthrough.for_read("allowDiskUse", "collation")
        placement = await self._ports.routing.find(self._db, self._name)
        if not options.get("collation") and not _has_no_collation(placement):
            options["collation"] = {"locale": "simple"}
        return options

    async def is_indexed(self, path: str, values: list[Any], collation: Collation | None) -> bool:
        specs = await self._ports.indexes.of(self._db, self._name)
        return any(may_serve(spec, path, values, collation) for spec in specs)

    async def orders_of_queries(self) -> Counter[ScanOrder]:
        """Return the orders of the latest query on each of its shards."""
        if self._latest is None:
            return Counter()
        query, run = self._latest
        return await self._orders_on_shards(query(), run)

    async def order_of_plan(self, pipeline: Pipeline, run: Run) -> ScanOrder | None:
        return most_frequent(await self._orders_on_shards(pipeline, run))

    async def _orders_on_shards(self, pipeline: Pipeline, run: Run) -> Counter[ScanOrder]:
        ports, db, name = self._ports, self._db, self._name
        if (view := await self.view()) is not None:
            if pipeline.stages and await self._expanded(pipeline) is None:
                pipeline = self._filtering(_constant_filter(pipeline), pipeline.context.expressions)
            stored = RouterForeign(ports, db, view.context.collection or "")
            return await stored._orders_on_shards(self._after(view, pipeline), run)
        if not await self._may_split(pipeline):
            pipeline = self._filtering(_constant_filter(pipeline), pipeline.context.expressions)
        body = await self._command(pipeline, run.env)
        query = ports.query.subquery({each: run.env[each] for each in body.get("let", ())})

        async def attempt() -> Counter[ScanOrder]:
            placement = await ports.routing.find(db, name)
            targets = await _targets(
                ports, placement, target_shards(query, placement, pipeline, body)
            )
            command = shard_command(body, split_for(placement, pipeline), None)
            if isinstance(placement, ShardTarget) and placement.is_foreign:
                del command["fromRouter"]
            return await explained_orders(ports.passthrough, db, command, targets)

        return await _retried(ports, db, name, attempt)

    def _filtering(self, spec: Document, context: CompileContext) -> Pipeline:
        return compile_pipeline(
            [{"$match": spec}], context, database=self._db, collection=self._name
        )

    async def lookup(
        self, path: str, values: list[Any], context: CompileContext, run: Run
    ) -> Batch | None:
        """Fetch documents by equality on the shards; return None if no index supports that."""
        if await self.is_indexed(path, values, context.collation) and context.uses("indexJoin"):
            spec = equals_any(path, values)
            self._latest = partial(self._filtering, spec, context), run
            batches = read_all(self._ports, self._db, self._name, spec, run.work)
            return [document async for batch in batches for document in batch]
        return None

    async def index_entries(
        self, path: str, values: list[Any], collation: Collation | None
    ) -> int | None:
        """Count the matches of some values in a collection, if an index supports that."""
        if not values or not await self._is_collection():
            return None
        if not await self.is_indexed(path, values, collation):
            return None
        body: Document = {
            "aggregate": self._name,
            "pipeline": [{"$match": equals_any(path, values)}, {"$count": "n"}],
            "$db": self._db,
            **await self._options(),
        }
        batches = run_pipeline(self._ports, body)
        return sum([int(row["n"]) async for batch in batches for row in batch])


def _constant_filter(pipeline: Pipeline) -> Document:
    match = pipeline.match
    return {} if match is None or match.filter.dependencies.names else match.spec


def _has_no_collation(placement: ChunkMap | ShardTarget) -> bool:
    return isinstance(placement, ChunkMap) and not placement.collation


async def read_all(
    ports: RouterPorts,
    db: str,
    name: str,
    spec: Document,
    work: Work | None = None,
    *,
    after: Timestamp | None = None,
) -> AsyncIterator[Batch]:
    """Read the documents that match a filter from a collection or view, on any shards.

    With `after`, they are committed and at least as recent as that cluster time.
    """
    passthrough = ports.passthrough
    command: Document = {"find": name, "filter": spec, **passthrough.for_read()}
    if after is not None:
        command["readConcern"] = {"level": "majority", "afterClusterTime": after}
    # The pipeline's collation overrides the collection's default.
    command["collation"] = passthrough.body.get("collation") or {"locale": "simple"}
    try:
        streams = await _open_anywhere(ports, db, name, command, work)
    except MongoError as error:
        if "resolvedView" not in error.extra:
            raise
        async for batch in _read_view(ports, db, name, error.extra["resolvedView"], spec, work):
            yield batch
        return
    try:
        for stream in streams:
            async for batch in documents_of(stream, ports):
                yield batch
    finally:
        await close_all(streams)


async def check_view_collations(ports: RouterPorts, pipeline: Pipeline) -> None:
    """Raise OptionNotSupportedOnView (167) for a joined view even if no document will reach it."""
    joins = (stage for stage in pipeline.stages if stage is not pipeline.writes)
    for db, name in dict.fromkeys(pair for stage in joins for pair in stage.foreign):
        if not isinstance(await ports.routing.find(db, name), ChunkMap):
            async for _batch in read_all(ports, db, name, {"$alwaysFalse": 1}):
                pass


async def _open_anywhere(
    ports: RouterPorts, db: str, name: str, command: Document, work: Work | None
) -> list[ShardCursor]:
    """Open a `find` cursor on every shard that the filter targets."""

    async def attempt() -> list[ShardCursor]:
        placement = await ports.routing.find(db, series_name(name))
        shards = []
        if isinstance(placement, ChunkMap):
            body = {**command, "$db": db}
            shards = shards_for(ports.query, placement, command["filter"], body)
        elif ports.views.get((db, name)) and not placement.is_foreign:
            command.update(ACCEPTS_FRAGMENTS)  # the results of a view do not show its work
        return await _open_on(ports, placement, shards, db, command, work)

    return await _retried(ports, db, series_name(name), attempt)


def _retried[T](
    ports: RouterPorts, db: str, name: str, attempt: Callable[[], Awaitable[T]]
) -> Awaitable[T]:
    """Repeat the opening of a subquery until its routing is right."""
    return retry_on_stale(ports.routing, f"{db}.{name}", attempt, subquery_time(ports.op))


async def _targets(
    ports: RouterPorts, placement: ChunkMap | ShardTarget, shards: list[str]
) -> list[tuple[Shard, RoutingMetadata | None]]:
    if isinstance(placement, ChunkMap):
        return await ports.routing.endpoints(placement, shards)
    return [(placement.channel, placement.routed)]


async def _open_on(
    ports: RouterPorts,
    placement: ChunkMap | ShardTarget,
    shards: list[str],
    db: str,
    command: Document,
    work: Work | None,
) -> list[ShardCursor]:
    targets = await _targets(ports, placement, shards)
    if work is not None:
        work.add(await statistics_of(ports.passthrough, db, command, targets))
    return (await open_shard_cursors(ports.passthrough, db, command, targets))[0]


async def _read_view(
    ports: RouterPorts, db: str, name: str, view: Document, spec: Document, work: Work | None
) -> AsyncIterator[Batch]:
    """Read the matching documents of a view on sharded collections by running its pipeline."""
    passthrough = ports.passthrough
    if ports.op.grants is not None:
        ports.op.grants.imply_view_sources(db, name, view["ns"].partition(".")[2], view["pipeline"])
    given, default = passthrough.body.get("collation"), view.get("collation")
    if (Compiled.parse(given) if given else None) != (Compiled.parse(default) if default else None):
        raise MongoError(
            Code.OPTION_NOT_SUPPORTED_ON_VIEW,
            f"Cannot override a view's default collation: {db}.{name}",
        )
    base = view["ns"].partition(".")[2]
    body: Document = {
        "aggregate": base,
        "pipeline": [*view["pipeline"], {"$match": spec}],
        "$db": db,
        **passthrough.for_read("allowDiskUse"),
        "collation": default or {"locale": "simple"},  # never the default of the view's source
    }
    async for batch in run_pipeline(ports, body, work):
        yield batch


async def run_pipeline(
    ports: RouterPorts, body: Document, work: Work | None = None
) -> AsyncIterator[Batch]:
    """Run the pipeline of an `aggregate` command body on the shards that it targets."""
    context, env = ports.query.subquery({}).open(body.get("collation"))
    compiled = compile_request(ports.contexts, ports.routing, context, body)
    async for batch in _run_split(
        ports, body, compiled, replace(ports.start(compiled, env), work=work)
    ):
        yield batch


def compile_request(
    contexts: QueryContexts, routing: RoutingTable, context: CompileContext, body: Document
) -> Pipeline:
    """Compile the pipeline of an `aggregate` command body, or take it from the router's cache."""
    name = body["aggregate"]
    compiler = Compiler(contexts.optimizations, routing.pipelines, context)
    return compiler.pipeline(
        body["pipeline"], body["$db"], name if type(name) is str else None, "top"
    )


async def _run_split(
    ports: RouterPorts, body: Document, compiled: Pipeline, run: Run
) -> AsyncIterator[Batch]:
    db, name = body["$db"], body["aggregate"]
    query = ports.query.subquery({each: run.env[each] for each in body.get("let", ())})

    async def attempt() -> AsyncIterator[Batch]:
        placement = await ports.routing.find(db, name)
        shards = target_shards(query, placement, compiled, body)
        return await open_pipeline(
            ports, body, placement, shards, split_for(placement, compiled), run
        )

    async for batch in await _retried(ports, db, name, attempt):
        yield batch


class RoutedSource(BatchSource):
    """A cursor source over a pipeline on the router; the fetching operation owns the work."""

    def __init__(self, ports: RouterPorts, batches: AsyncIterator[Batch]) -> None:
        super().__init__(encode_batches(ports, batches))
        self._ports = ports

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        self._ports.passthrough.attach(op)
        return await super().fetch(op, count)


def split_for(placement: ChunkMap | ShardTarget, compiled: Pipeline) -> SplitPipeline:
    return split_pipeline(
        compiled, placement.pattern.names if isinstance(placement, ChunkMap) else ()
    )


def target_shards(
    query: QueryContext, placement: ChunkMap | ShardTarget, compiled: Pipeline, body: Document
) -> list[str]:
    if isinstance(placement, ShardTarget):
        return [placement.shard]
    source = compiled.source_stage
    if source is not None:
        return placement.owners if STAGES[source.name].on_every_shard else [placement.any_owner()]
    leading = compiled.input_filter(dict(compiled.context.expressions.constants or ()))
    return shards_for(query, placement, {} if leading is None else leading.spec, body)


async def open_pipeline(
    ports: RouterPorts,
    body: Document,
    placement: ChunkMap | ShardTarget,
    shards: list[str],
    split: SplitPipeline,
    run: Run,
    shape_hash: str | None = None,
    *,
    encodes: bool = False,
) -> AsyncIterator[Batch]:
    """Open cursors for the shards' part of a pipeline and feed them to the merging part.

    With the `shape_hash` of the client's command, the shards apply its query settings. With
    `encodes`, a batch may be an `EncodedBatch`.
    """
    if type(body["aggregate"]) is not str:
        return split.merger.run(empty(), run)  # a collectionless pipeline, such as $documents
    first = next(iter(split.shard_stages), None)
    if isinstance(first, ShardSearch) and uses_synonyms(first.serialize()):
        first.synonyms = await _read_synonyms(ports, body, first.search.query.index)
    if body.get("let"):
        body = {**body, "let": as_literals(body["let"], run.env)}
    join = await ShardJoin.of(ports, body, split)
    command = (
        shard_command(body, split, shape_hash) | ports.passthrough.for_read() | ACCEPTS_FRAGMENTS
    )
    # An empty first batch evaluates nothing. A `$facet` must run now, for the fallback below.
    if batch_size_of(body.get("cursor", {})) == 0 and not split.without_facet():
        command["cursor"] = {"batchSize": 0}
    try:
        streams = await _open_on(ports, placement, shards, body["$db"], command, run.work)
    except MongoError as error:
        if (
            error.code not in _TOO_LARGE
            or ports.op.transaction
            or not (plain := split.without_facet())
        ):
            raise
        return await open_pipeline(ports, body, placement, shards, plain, run, shape_hash)
    optimizations = ports.op.optimizations
    if encodes and not split.reads_documents and optimizations.attempts("plainMerges"):
        raws = merge_streams([batches_of(stream, ports) for stream in streams], None, run.env)
        return as_results(split.merger.run(_closing(raws, streams), run))
    read = documents_of if join is None or split.sort is not None else batches_of
    merged = merge_streams([read(stream, ports) for stream in streams], split.sort, run.env)
    if join is not None:
        return join.run(_closing(merged, streams), run)
    if split.merges_columns and await _repays_columns(streams):
        from psdb_query.columnar.stages.model import as_columns

        return columnar.pipeline.ColumnPipeline(split.merger).run(
            as_columns(_closing(merged, streams), run), run
        )
    return split.merger.run(_closing(merged, streams), run)


@pausable
async def _repays_columns(streams: list[ShardCursor]) -> bool:
    """Return whether to merge as columns. The import of NumPy pauses, and can be interrupted."""
    try:
        return any(stream.cursor_id for stream in streams) and has_numpy()
    except BaseException:
        await close_all(streams)
        raise


def shard_command(body: Document, split: SplitPipeline, shape_hash: str | None) -> Document:
    """Return the `aggregate` for the shards' part of a pipeline, with the options of the whole."""
    return {
        "aggregate": body["aggregate"],
        "pipeline": split.shard_pipeline,
        "cursor": {"batchSize": BATCH_DOCUMENTS},
        "fromRouter": True,
        **({} if shape_hash is None else {ORIGINAL_SHAPE_HASH: shape_hash}),
    } | {name: body[name] for name in _SHARD_OPTIONS if name in body}


async def _read_synonyms(ports: RouterPorts, body: Document, index: str) -> dict[str, Batch]:
    """Read the synonym mappings of a search index, whose sources may be on any shards."""
    db = body["$db"]
    listing = {
        "aggregate": body["aggregate"],
        "pipeline": [{"$listSearchIndexes": {"name": index}}],
    }
    rows = [row async for batch in run_pipeline(ports, {**listing, "$db": db}) for row in batch]
    mappings = {}
    for mapping in (rows[0]["latestDefinition"].get("synonyms") or ()) if rows else ():
        source = mapping["source"]["collection"]
        if ports.op.grants is not None:
            ports.op.grants.imply(db, source, Access.READ)
        batches = read_all(ports, db, source, {})
        mappings[mapping["name"]] = [document async for batch in batches for document in batch]
    return mappings


async def _closing(
    merged: AsyncIterator[Batch], streams: list[ShardCursor]
) -> AsyncIterator[Batch]:
    try:
        async for batch in merged:
            yield batch
    finally:
        await close_all(streams)
