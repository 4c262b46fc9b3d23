"""The ports through which a running pipeline reads collections, writes, spills and yields."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from bson.objectid import ObjectId
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pausable
from psdb_query import columnar
from psdb_query.bounds.ranges import PREFIX_END
from psdb_query.context import COLLATABLE_TYPES, Collation, CompileContext, Env
from psdb_query.filters import compile_filter
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.meta import MetaBatch
from psdb_query.stages.model import Run, close
from psdb_query.stages.pipeline import Pipeline, needed_paths
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_server.auth.grants import Access
from psdb_server.dispatch.operations import Operation
from psdb_server.execution.scripting import Scripts
from psdb_server.parameters import Parameters
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import view_collation_error
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.pipelines.column_source import ColumnSource, may_use_columns
from psdb_shardsvr.pipelines.geo_near import geo_index
from psdb_shardsvr.pipelines.source_planning import PlannedSource, look_up_source, plan_lazy_source
from psdb_shardsvr.pipelines.spill import SpillFile
from psdb_shardsvr.planning import Query, next_records, plan_query, scan_report
from psdb_shardsvr.planning.indexes import ready_indexes, same_collation
from psdb_shardsvr.planning.lookup_plans import KEYS_MAX, has_lookups
from psdb_shardsvr.planning.lookups import bind_lookup
from psdb_shardsvr.reads import oplog
from psdb_shardsvr.reads.metadata import record_meta
from psdb_shardsvr.replication.oplog.local_collections import is_log
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_store.indexes.keys import component
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, documents_of, pieces_of
from psdb_store.records.states import State
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_query.search.model import SearchSource
    from psdb_shardsvr.pipelines.merge import MergeExecutor
    from psdb_shardsvr.pipelines.out import OutExecutor

T = TypeVar("T")
SourceRows: TypeAlias = Callable[[Operation, str, Any, str, str | None], Batch]
"""Returns the documents of a source stage, given its name, its argument and the namespace."""
OpenSearch: TypeAlias = "Callable[[Ports, Collection], SearchSource]"


class PipelineRunner:
    """The collaborators shared by the `Ports` of all pipelines.

    Args:
        make_output: Called for the first `$out` or `$merge`, whose modules are imported lazily.

    """

    def __init__(
        self,
        world: World,
        parameters: Parameters,
        storage: Storage,
        catalog: LocalCatalog,
        collections: CollectionAccess,
        contexts: QueryContexts,
        versions: ShardVersionCheck,
        make_output: Callable[[], tuple[OutExecutor, MergeExecutor]],
    ) -> None:
        self.world = world
        self.parameters = parameters
        self.storage = storage
        self.catalog = catalog
        self.collections = collections
        self.contexts = contexts
        self.versions = versions
        self._make_output = make_output

    @cached_property
    def outs(self) -> OutExecutor:
        return self._make_output()[0]

    @cached_property
    def merges(self) -> MergeExecutor:
        return self._make_output()[1]


class Ports:
    """The ports of one pipeline.

    Attributes:
        op: The current operation, which the cursor replaces for each `getMore`.
        validates: Written documents must satisfy the target's validator.
        through_router: The command was sent by a router.
    """

    def __init__(
        self,
        runner: PipelineRunner,
        op: Operation,
        db: str,
        collection: str | None,
        scope: Scope | None,
        source_rows: SourceRows,
        open_search: OpenSearch,
        *,
        validates: bool,
        through_router: bool,
    ) -> None:
        self.runner = runner
        self.op = op
        self.db = db
        self.collection = collection
        self.scripts: Scripts | None = None
        self.scope = scope
        self.validates = validates
        self.through_router = through_router
        self._source_rows = source_rows
        self._open_search = open_search

    @cached_property
    def view_scripts(self) -> Any:
        """The script engine for the joined views of a pipeline that has no scripts of its own."""
        return self.runner.contexts.context(scripts=True).javascript

    def start(self, pipeline: Pipeline, env: Env, *, allow_disk_use: bool) -> Run:
        """Return the context for one execution of a pipeline."""
        engine = pipeline.context.expressions.javascript
        if engine is not None and engine.used:
            assert isinstance(engine, Scripts)
            self.scripts = engine
        return Run(
            self,
            env,
            allow_disk_use=allow_disk_use,
            memory_bytes=self.runner.parameters["internalQueryMaxBlockingSortMemoryUsageBytes"],
            scripted=engine is not None and engine.used,
        )

    def state_of(self, collection: Collection) -> State:
        """Return the state of a collection that the pipeline reads."""
        return self.runner.collections.state_of(self.op, collection)

    async def yield_point(self, documents: int | None = None) -> None:
        """Count work; see `Operation.yield_point`."""
        await self.op.yield_point(documents)

    async def apply(self, work: Callable[[], T]) -> T:
        """Run `work`, on the script thread if the pipeline uses JavaScript."""
        if self.scripts is None:
            return work()
        return await self.scripts.run(self.op, work)

    def random(self) -> float:
        """Return a float in [0, 1)."""
        return self.runner.world.random.random()

    def new_object_id(self) -> ObjectId:
        return self.runner.world.random.object_id()

    def spill(self) -> Any:
        """Open a temporary file in the dbpath."""
        return SpillFile(self.runner.world, self.runner.storage.dbpath)

    def foreign(self, database: str, collection: str) -> Foreign:
        """Open another collection or view, which must be stored entirely on this member."""
        if self.scope is not None and self.scope.routed is not None:
            self.runner.versions.require_unsharded(f"{database}.{collection}")
        return Foreign(self, database, collection)

    async def source(
        self, name: str, spec: Any, database: str, collection: str | None
    ) -> AsyncIterator[Batch]:
        """Yield the documents of a source stage that reports server state."""
        rows = self._source_rows(self.op, name, spec, database, collection)
        if rows:
            yield rows

    def search_source(self, database: str, collection: str) -> SearchSource | None:
        """Open a collection for a search stage. Returns None if it does not exist."""
        found = self.runner.collections.get(self.op, database, collection)
        if found is not None and found.is_timeseries:
            raise MongoError(10623000, f"Cannot search the time series collection {found.ns}")
        return None if found is None else self._open_search(self, found)

    def geo_key(self, database: str, collection: str, key: str | None) -> str:
        """Return the field whose geospatial index answers a `$geoNear`."""
        found = self.runner.collections.latest(self.op, database, collection)
        return geo_index(found, f"{database}.{collection}", key)

    def matching(
        self, database: str, collection: str, spec: Document, env: Env
    ) -> AsyncIterator[Batch]:
        """Read the documents of a collection that match a filter."""
        pipeline = compile_pipeline(
            [{"$match": spec}],
            self.runner.contexts.context(),
            database=database,
            collection=collection,
        )
        return self.foreign(database, collection).run(pipeline, env)

    async def out(self, target: Any, batches: AsyncIterator[Batch]) -> None:
        """Replace a collection; see `psdb_shardsvr.pipelines.out`."""
        await self.runner.outs.out(self.op, target, batches, validates=self.validates)

    async def merge_key(self, target: Any) -> Any:
        """Return the key that `$merge` matches on; see `psdb_shardsvr.pipelines.merge`."""
        return self.runner.merges.merge_key(self.op, target, through_router=self.through_router)

    async def merge(self, target: Any, key: Any, batch: Batch, env: Env) -> MongoError | None:
        """Write a batch into a collection; see `psdb_shardsvr.pipelines.merge`."""
        return await self.runner.merges.merge(
            self.op, target, key, batch, env, validates=self.validates
        )


class Foreign:
    """A collection or view that a stage such as `$lookup` reads."""

    query_cost = 1

    def __init__(self, ports: Ports, db: str, name: str) -> None:
        self._ports = ports
        self._db = db
        self._name = name

    def run(self, pipeline: Pipeline, env: Env) -> AsyncIterator[Batch]:
        """Run a compiled pipeline over the collection or view."""
        ports = self._ports
        collection = ports.runner.collections.get(ports.op, self._db, self._name)
        if collection is not None and collection.is_view:
            name, prefix, collation = ports.runner.collections.resolve_view(ports.op, collection)
            if not same_collation(
                ports.runner.contexts.context(collation).collation,
                pipeline.context.expressions.collation,
            ):
                raise view_collation_error(collection)
            collection = ports.runner.collections.get(ports.op, self._db, name)
            context = pipeline.context.expressions
            if context.javascript is not None and not context.javascript.used:
                # A cached pipeline has the script engine of the operation that compiled it.
                context = replace(context, javascript=ports.view_scripts)
            pipeline = compile_pipeline(
                [*prefix, *pipeline.spec],
                context,
                database=self._db,
                collection=name,
                place=pipeline.context.place,
                depth=pipeline.context.depth,
            )
        return run_over(ports, collection, pipeline, env, is_nested=True)

    @pausable
    async def index_entries(
        self, path: str, values: list[Any], collation: Collation | None
    ) -> int | None:
        """Count the entries for some values in an index that starts with `path`, if one does."""
        collection = self._ports.runner.collections.get(self._ports.op, self._db, self._name)
        indexes = () if collection is None else ready_indexes(collection)
        index = next((index for index in indexes if _serves(index, path, values, collation)), None)
        if index is None:
            return None
        if index.unique and len(index.key_pattern) == 1:
            return len(values)
        keys = [component(value, index.key_pattern[path], collation) for value in values]
        return sum(index.count(key, key + PREFIX_END) for key in keys)

    @pausable
    async def lookup(
        self, path: str, values: list[Any], collation: Collation | None
    ) -> Batch | None:
        """Fetch documents through an index that starts with `path`, or return None if none does."""
        runner = self._ports.runner
        collection = runner.collections.get(self._ports.op, self._db, self._name)
        if collection is None:
            return None
        if not any(
            _serves(index, path, values, collation) for index in collection.indexes.values()
        ):
            if not runner.parameters["notablescan"]:
                if not collection.is_view:
                    scan_report.report(runner.contexts.context(), collection, {"join on": path})
                return None
            return await self._planned_lookup(path, values, collation)
        spec, state = {path: {"$in": values}}, self._ports.state_of(collection)
        if has_lookups(collection) and len(values) <= KEYS_MAX:
            lookup = bind_lookup(self._ports.op, state, spec, collation=collation)
            if lookup is not None and (records := lookup.records()) is not None:
                lookup.count_access()
                self._ports.op.add_examined(lookup.keys_examined, lookup.docs_examined)
                documents = documents_of(records)
                await self._ports.yield_point(len(values) + len(records))
                return documents
        chosen = compile_filter(
            spec,
            CompileContext(
                collation=collation, vectorized=runner.contexts.optimizations.vectorizes
            ),
        )
        execution = plan_query(
            Query(state, chosen, runner.contexts.env(), collation=collation)
        ).open()
        found: Batch = []
        while not execution.done:
            found += documents_of(execution.next_batch(YIELD_DOCUMENTS))
            await self._ports.yield_point()
        self._ports.op.add_examined(*execution.examined())
        return found

    async def _planned_lookup(
        self, path: str, values: list[Any], collation: Collation | None
    ) -> Batch:
        """Fetch documents by a query, which `notablescan` rejects unless some index supports it."""
        contexts = self._ports.runner.contexts
        context = replace(contexts.context(), collation=collation)
        spec = [{"$match": {path: {"$in": values}}}]
        pipeline = compile_pipeline(spec, context, database=self._db, collection=self._name)
        return [doc async for batch in self.run(pipeline, contexts.env()) for doc in batch]


def _serves(index: Any, path: str, values: list[Any], collation: Collation | None) -> bool:
    first = next(iter(index.key_pattern.items()))
    return (
        first[0] == path
        and first[1] in (1, -1)
        and not index.hidden
        and not index.sparse
        and index.partial is None
        and (
            same_collation(index.collation, collation)
            or (bool(values) and COLLATABLE_TYPES.isdisjoint(map(type, values)))
        )
    )


_EMPTY: Final[Document] = {}


@pausable
async def scan(
    ports: Ports,
    execution: Any,
    *,
    needs_fields: bool,
    meta: Callable[[Any], dict[str, Any]] | None = None,
    read_ahead: list[Record] | None = None,
) -> AsyncIterator[Batch]:
    """Yield the documents of a query execution in batches.

    If `meta` is given, it computes each record's metadata. If `needs_fields` is false, as for a
    pipeline that only counts, empty documents are yielded so that nothing is decoded.
    `read_ahead` holds the records that the caller has already taken from the execution.
    """
    while True:
        records = read_ahead or await next_records(execution, ports.op, YIELD_DOCUMENTS)
        read_ahead = None
        if records and meta is not None:
            documents = [record.document() for record in records]
            yield MetaBatch(documents, [meta(record) for record in records])
        elif records and needs_fields:
            # A batch of documents is freed in one step, so it must not hold too many bytes.
            is_heavy = sum([len(record.raw) for record in records]) > YIELD_BYTES
            for piece in pieces_of(records) if is_heavy else (records,):
                yield documents_of(piece)
        elif records:
            yield [_EMPTY] * len(records)
        if execution.done:
            return
        await ports.yield_point()


async def nothing() -> AsyncIterator[Batch]:
    """Yield no batches."""
    batches: tuple[Batch, ...] = ()
    for batch in batches:
        yield batch


@pausable
def run_over(
    ports: Ports,
    collection: Collection | None,
    pipeline: Pipeline,
    env: Env,
    *,
    hint: Any = None,
    allow_disk_use: bool = True,
    encodes: bool = False,
    is_nested: bool = False,
) -> AsyncIterator[Batch]:
    """Run a pipeline over a collection, pushing its leading match and sort into the planner.

    With `encodes`, a batch may be an `EncodedBatch`. The plan of a nested pipeline adds to the
    operation's counters, but does not become the plan that the profiler shows.
    """
    run = ports.start(pipeline, env, allow_disk_use=allow_disk_use)
    if pipeline.source_stage is not None or collection is None:
        return pipeline.run(nothing(), run)
    if is_log(collection):
        first = pipeline.spec[0] if pipeline.spec else {}
        ports.runner.collections.check_granted(
            ports.op, collection.db, collection.name, Access.READ
        )
        return pipeline.run(oplog.batches(ports.runner.storage.engine, first.get("$match")), run)
    state = ports.state_of(collection)
    if (few := look_up_source(ports.op, state, pipeline, hint, ports.scope)) is not None:
        return pipeline.run(_batch_of(ports, few[0]), run, skip_stages=few[1])
    found = plan_lazy_source(state, pipeline, env, hint, ports.scope)
    if found.near is not None:
        run = replace(run, nearest_first=(found.near.path, found.near.condition))
    execution = found.plan.open()
    results = _run_planned(ports, pipeline, found, execution, run, encodes=encodes)
    if is_nested:
        return _counted(ports, execution, results)
    ports.op.ran(execution)
    return results


async def _counted(
    ports: Ports, execution: Any, results: AsyncIterator[Batch]
) -> AsyncIterator[Batch]:
    try:
        async for batch in results:
            yield batch
    finally:
        ports.op.add_examined(*execution.examined())
        await close(results)


@pausable
def _run_planned(
    ports: Ports,
    pipeline: Pipeline,
    found: PlannedSource,
    execution: Any,
    run: Run,
    *,
    encodes: bool,
) -> AsyncIterator[Batch]:
    needed = needed_paths(pipeline.stages[found.done :])
    needs_fields = needed is None or bool(needed)
    if encodes and found.done == len(pipeline.stages) and not found.wanted:
        return _stored_documents(ports, execution)
    if may_use_columns(pipeline, found, encodes=encodes):
        return _run_adaptively(
            ports, pipeline, found, execution, run, needs_fields=needs_fields, encodes=encodes
        )
    source = scan(
        ports,
        execution,
        needs_fields=needs_fields,
        meta=record_meta(found.plan, execution, found.wanted) if found.wanted else None,
    )
    return pipeline.run(source, run, skip_stages=found.done)


@pausable
async def _batch_of(ports: Ports, records: list[Record] | int) -> AsyncIterator[Batch]:
    """Yield the documents of some records, or a number of empty documents."""
    if isinstance(records, int):
        for start in range(0, records, YIELD_DOCUMENTS):
            await ports.yield_point(count := min(records - start, YIELD_DOCUMENTS))
            yield [_EMPTY] * count
        return
    await ports.yield_point(len(records))
    if records:
        yield documents_of(records)


@pausable
async def _stored_documents(ports: Ports, execution: Any) -> AsyncIterator[Batch]:
    """Yield the results of a query plan as they are stored, as `find` does."""
    while not execution.done:
        if records := await next_records(execution, ports.op, YIELD_DOCUMENTS):
            yield EncodedBatch([record.raw for record in records])
        await ports.yield_point(len(records) or YIELD_DOCUMENTS)


@pausable
async def _run_adaptively(
    ports: Ports,
    pipeline: Pipeline,
    found: PlannedSource,
    execution: Any,
    run: Run,
    *,
    needs_fields: bool,
    encodes: bool,
) -> AsyncIterator[Batch]:
    """Run a pipeline on columns, or on rows if its plan turns out to return few documents."""
    source = ColumnSource(found.plan.query, execution)
    if await source.is_large(ports.op, pipeline):
        batches = source.batches(lambda: ports.op)
        results = columnar.pipeline.ColumnPipeline(pipeline, found.done).run(
            batches, run, encodes=encodes
        )
    else:
        rows = scan(ports, execution, needs_fields=needs_fields, read_ahead=source.read_ahead)
        results = pipeline.run(rows, run, skip_stages=found.done)
    try:
        async for batch in results:
            yield batch
    finally:
        await close(results)
