"""The ports through which a running pipeline reads collections, writes, spills and yields."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from bson.objectid import ObjectId
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.available_metadata import check_text_score
from psdb_query.bounds.ranges import PREFIX_END
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.joins.foreign_source import TimeSeries
from psdb_query.stages.joins.subqueries import equals_any, may_serve
from psdb_query.stages.model import NOTHING, Run, empty
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.scan_order import ScanOrder
from psdb_server.auth.grants import Access
from psdb_server.dispatch.operations import Operation
from psdb_server.execution.scripting import Scripts
from psdb_server.parameters import Parameters
from psdb_server.query_contexts import QueryContexts, parse_collation
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import view_collation_error
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.pipelines.execution import run_stages
from psdb_shardsvr.pipelines.spill import SpillFile
from psdb_shardsvr.planning import scan_report
from psdb_shardsvr.planning.index_lookup_plans import KEYS_MAX
from psdb_shardsvr.planning.indexes import ready_indexes, same_collation
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.reads import oplog
from psdb_shardsvr.reads.access_rules import plan_read
from psdb_shardsvr.reads.geo_near import geo_index
from psdb_shardsvr.reads.read import Read, read_of
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.reads.scan_orders import only_planned, order_of_plan
from psdb_shardsvr.reads.series_scans import series_length
from psdb_shardsvr.reads.source import ReadSource
from psdb_shardsvr.replication.oplog.local_collections import is_log
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import component
from psdb_store.records.collection import Collection
from psdb_store.records.record import documents_of
from psdb_store.records.states import State
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_query.search.model import SearchSource
    from psdb_shardsvr.pipelines.merge import MergeExecutor
    from psdb_shardsvr.pipelines.out import OutExecutor

type SourceRows = Callable[[Operation, str, Any, str, str | None], Batch]
"""Returns the documents of a source stage, given its name, its argument and the namespace."""
type OpenSearch = Callable[[Ports, Collection], SearchSource]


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
        make_output: Callable[[], tuple[OutExecutor, MergeExecutor]],
    ) -> None:
        self.world = world
        self.parameters = parameters
        self.storage = storage
        self.catalog = catalog
        self.collections = collections
        self.contexts = contexts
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
        scope: ShardScope | None,
        source_rows: SourceRows,
        open_search: OpenSearch,
        *,
        validates: bool,
        through_router: bool,
    ) -> None:
        self.runner = runner
        self.op = op
        self.scripts: Scripts | None = None
        self.scope = scope
        self.validates = validates
        self.through_router = through_router
        self._source_rows = source_rows
        self._open_search = open_search

    @cached_property
    def view_scripts(self) -> Any:
        """The script engine for the joined views of a pipeline that has no scripts of its own."""
        return self.runner.contexts.scripts()

    def start(self, env: Env, *, allow_disk_use: bool = True) -> Run:
        """Return the context for the execution of a command's pipeline."""
        memory_bytes = self.runner.parameters["internalQueryMaxBlockingSortMemoryUsageBytes"]
        return Run(self, env, allow_disk_use, memory_bytes, self.runner.world.spill_sizes)

    @pausable
    def plan(
        self, collection: Collection | None, read: Read, *, is_nested: bool
    ) -> ReadPlan | None:
        """Plan a read. Return None if its documents do not come from a stored collection."""
        if (
            collection is None
            or is_log(collection)
            or (read.pipeline and read.pipeline.source_stage)
        ):
            return None
        scope = self.scope if self.scope is not None and self.scope.is_of(collection.ns) else None
        return plan_read(ReadSource(self.op, self.state_of(collection), scope, is_nested), read)

    @pausable
    def run(
        self,
        collection: Collection | None,
        pipeline: Pipeline,
        plan: ReadPlan | None,
        run: Run,
        *,
        encodes: bool = False,
    ) -> AsyncIterator[Batch]:
        """Run a pipeline, given the result of `plan`; see `run_stages`."""
        engine = pipeline.context.expressions.javascript
        if isinstance(engine, Scripts) and engine.used:
            self.scripts, run = engine, replace(run, scripted=True)
        if plan is not None:
            return run_stages(plan.open(), run, lambda: self.op, encodes=encodes)
        if collection is None or pipeline.source_stage is not None:
            return pipeline.run(empty(), run)
        self.runner.collections.check_granted(self.op, collection.db, collection.name, Access.READ)
        first = pipeline.spec[0] if pipeline.spec else {}
        store, version = self.runner.storage.engine, pipeline.context.expressions.version
        return pipeline.run(oplog.batches(store, version, first.get("$match")), run)

    def state_of(self, collection: Collection) -> State:
        """Return the state of a collection that the pipeline reads."""
        return self.runner.collections.state_of(self.op, collection)

    async def yield_point(self, documents: int | None = None) -> None:
        """Count work; see `Operation.yield_point`."""
        await self.op.yield_point(documents, holds_batch=True)

    async def apply[T](self, work: Callable[[], T]) -> T:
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
        return SpillFile(self.runner.storage.engine)

    def foreign(self, database: str, collection: str) -> Foreign:
        """Open another collection or view, which must be stored entirely on this member."""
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
        return geo_index(found, f"{database}.{collection}", key, self.runner.parameters.version)

    def matching(
        self, database: str, collection: str, spec: Document, env: Env
    ) -> AsyncIterator[Batch]:
        """Read the documents of a collection that match a filter."""
        pipeline = compile_pipeline(
            [{"$match": spec}],
            self.runner.contexts.without_client(None, scripts=False),
            database=database,
            collection=collection,
        )
        return self.foreign(database, collection).run(pipeline, self.start(env))

    async def out(self, target: Any, batches: AsyncIterator[Batch]) -> None:
        """Replace a collection; see `psdb_shardsvr.pipelines.out`."""
        await self.runner.outs.out(self.op, target, batches, validates=self.validates)

    async def merge_key(self, target: Any) -> Any:
        """Return the key that `$merge` matches on; see `psdb_shardsvr.pipelines.merge`."""
        return self.runner.merges.merge_key(self.op, target, through_router=self.through_router)

    async def merge(self, target: Any, statements: Any, env: Env) -> MongoError | None:
        """Write a batch into a collection; see `psdb_shardsvr.pipelines.merge`."""
        self.op.verify_acquisition()
        self.op.has_effect = True
        return await self.runner.merges.merge(
            self.op, target, statements, env, validates=self.validates
        )


class Foreign:
    """A collection or view that a stage such as `$lookup` reads."""

    query_cost = 1
    survives_errors = True

    def __init__(self, ports: Ports, db: str, name: str) -> None:
        self._ports = ports
        self._db = db
        self._name = name
        self._orders: Counter[ScanOrder] = Counter()

    @property
    def _collection(self) -> Collection | None:
        return self._ports.runner.collections.get(self._ports.op, self._db, self._name)

    @property
    def examined(self) -> int:
        return sum(self._ports.op.examined())

    @property
    def time_series(self) -> TimeSeries | None:
        if (collection := self._collection) is None or collection.zone_map is None:
            return None
        return TimeSeries(collection.zone_map.field, partial(series_length, collection))

    async def size(self) -> int:
        return 0 if (collection := self._collection) is None else collection.count

    async def count(self, spec: Document, context: CompileContext, run: Run) -> int:
        stages: list[Document] = [{"$match": spec}, {"$count": "n"}]
        query = compile_pipeline(stages, context, database=self._db, place="$lookup")
        return sum([int(row["n"]) async for batch in self.run(query, run) for row in batch])

    @pausable
    async def view(self) -> Pipeline | None:
        if (view := self._collection) is None or not view.is_view:
            return None
        runner = self._ports.runner
        name, stages, collation = runner.collections.resolve_view(self._ports.op, view)
        context = runner.contexts.without_client(collation, scripts=True)
        compiler = compiler_for(runner.contexts.optimizations, view, context)
        return compiler.pipeline(stages, self._db, name, "internal")

    def index_for(self, path: str, values: list[Any], collation: Collation | None) -> Index | None:
        indexes = () if (collection := self._collection) is None else ready_indexes(collection)
        return next(
            (each for each in indexes if may_serve(each.spec, path, values, collation)), None
        )

    async def is_indexed(self, path: str, values: list[Any], collation: Collation | None) -> bool:
        return self.index_for(path, values, collation) is not None

    def run(self, pipeline: Pipeline, run: Run) -> AsyncIterator[Batch]:
        """Run a compiled pipeline over the collection or view."""
        collection, pipeline = self._resolved(pipeline)
        plan = self._plan(collection, read_of(pipeline, run.env))
        return self._ports.run(collection, pipeline, plan, run)

    @pausable
    def _plan(self, collection: Collection | None, read: Read) -> ReadPlan | None:
        """Plan a query, and record its order unless it only counts."""
        plan = self._ports.plan(collection, read, is_nested=True)
        if plan is not None and read.needed != NOTHING and (order := order_of_plan(plan)):
            self._orders[order] += 1
        return plan

    def _resolved(self, pipeline: Pipeline) -> tuple[Collection | None, Pipeline]:
        """Return the stored collection, and a pipeline on it that includes a view's stages."""
        ports = self._ports
        collection = self._collection
        if collection is not None and collection.is_view:
            name, prefix, collation = ports.runner.collections.resolve_view(ports.op, collection)
            if not same_collation(
                parse_collation(collation), pipeline.context.expressions.collation
            ):
                raise view_collation_error(collection)
            collection = ports.runner.collections.get(ports.op, self._db, name)
            context = pipeline.context.expressions
            if context.javascript is not None and not context.javascript.may_be_slow:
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
        if "textScore" in pipeline.dependencies.metadata and pipeline.source_stage is None:
            check_text_score(pipeline)
        return collection, pipeline

    async def orders_of_queries(self) -> Counter[ScanOrder]:
        return self._orders

    async def order_of_plan(self, pipeline: Pipeline, run: Run) -> ScanOrder | None:
        collection, pipeline = self._resolved(pipeline)
        read = only_planned(read_of(pipeline, run.env))
        plan = self._ports.plan(collection, read, is_nested=True)
        return None if plan is None else order_of_plan(plan)

    @pausable
    async def index_entries(
        self, path: str, values: list[Any], collation: Collation | None
    ) -> int | None:
        """Count the entries for some values in an index that starts with `path`, if one does."""
        if (index := self.index_for(path, values, collation)) is None:
            return None
        if index.kind == "wildcard" or (index.unique and len(index.key_pattern) == 1):
            return len(values)
        keys = [component(value, index.key_pattern[path], collation) for value in values]
        return sum(index.count(key, key + PREFIX_END) for key in keys)

    @pausable
    async def lookup(
        self, path: str, values: list[Any], context: CompileContext, run: Run
    ) -> Batch | None:
        """Fetch the documents with some values, or return None if the planner would scan."""
        if (collection := self._collection) is None:
            return None
        if not context.table_scans:  # the planner rejects the query unless an index serves it
            match = {"$match": equals_any(path, values)}
            query = compile_pipeline([match], context, database=self._db)
            return [document async for batch in self.run(query, run) for document in batch]
        found = None
        if (index := self.index_for(path, values, context.collation)) and context.uses("indexJoin"):
            # With one match for each value, a slice needs no planning.
            is_one_to_one = index.unique and len(index.key_pattern) == 1 and not index.multikey
            step = KEYS_MAX if is_one_to_one else len(values) or 1
            specs = [equals_any(path, values[at : at + step]) for at in range(0, len(values), step)]
            found = await self._read_indexed([Read(context, run.env, spec) for spec in specs], run)
            await self._ports.yield_point(len(values))
        if found is None and not collection.is_view:
            scan_report.report(context, collection, {"join on": path})
        return found

    @pausable
    async def _read_indexed(self, reads: list[Read], run: Run) -> Batch | None:
        """Return the documents of some reads, or None if one would scan the collection."""
        ports, found = self._ports, []
        for read in reads:
            plan = self._plan(self._collection, read)
            if plan is None or (plan.access and plan.access.scans_collection):
                return None
            async for records in plan.open().batches(lambda: ports.op):
                found += documents_of(records)
            plan.charge(ports.op, run.work)
        return found
