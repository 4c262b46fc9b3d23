"""The `explain` command, which reports query plans using MongoDB's stage names."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import MONGODB_VERSION, YIELD_DOCUMENTS
from psdb_query import columnar
from psdb_query.filters import compile_filter
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_query.stages.model import Run
from psdb_query.stages.output import MergeStage
from psdb_query.stages.search import SearchStage
from psdb_server.arguments.numbers import count_limit
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.nested import explained_request
from psdb_server.execution.view_reads import as_aggregate
from psdb_shardsvr.catalog.query_settings import KINDS, apply_query_settings
from psdb_shardsvr.commands.queries import count_distinct, explain_writes, find
from psdb_shardsvr.commands.queries.aggregation import Aggregation
from psdb_shardsvr.commands.queries.explain_pipeline import as_find, with_stages
from psdb_shardsvr.commands.targets import find_collection, name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.pipelines.column_source import ColumnSource, may_use_columns
from psdb_shardsvr.pipelines.ports import scan
from psdb_shardsvr.pipelines.source_planning import PlannedSource, plan_source
from psdb_shardsvr.planning import Plan, bypass_plan_cache, fast_count_plan, next_records
from psdb_shardsvr.planning.explain import add_shard_filter
from psdb_shardsvr.planning.express import as_express, express_index
from psdb_shardsvr.reads.metadata import record_meta
from psdb_store.records.collection import Collection

VERBOSITIES: Final = ("allPlansExecution", "executionStats", "queryPlanner")


async def explain(request: Request[Member]) -> Reply:
    """Explain a find, count, distinct, aggregate, update, delete or findAndModify."""
    verbosity = request.args.get("verbosity", "allPlansExecution")
    if verbosity not in VERBOSITIES:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{verbosity}' for field 'explain.verbosity' is not a valid value.",
        )
    name = next(iter(request.target), "")
    command = request.node.parser.find_command(name)
    planner = _PLANNERS.get(command.name)
    if planner is None:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED, f"Explain failed due to unknown command: {name}"
        )
    nested = request.once(explained_request)
    request.op.ns = f"{request.db}.{nested.target}"
    if command.name in KINDS:
        apply_query_settings(nested.node.settings, nested, explain=True)
    if command.name == "aggregate":
        return await explain_aggregate(nested, nested.args, verbosity)
    return await _explain_plan(nested, planner, verbosity)


async def _explain_plan(
    request: Request[Member], planner: Callable[[Request[Member], Collection], Any], verbosity: str
) -> Document:
    name_of(request)
    collection = find_collection(request)
    if collection is None:
        compile_filter(
            request.args.get("filter", request.args.get("query")) or {},
            request.node.contexts.context(scripts=True),
        )
        document = _nothing(request, verbosity)
    elif collection.is_view:
        translated = as_aggregate(request.command.name, request.args, collection.ns)
        nested = replace(request, args=translated)
        return await explain_aggregate(nested, nested.args, verbosity)
    else:
        with bypass_plan_cache():
            plan = planner(request, collection)
        document = await _explained(request, plan, verbosity)
    return _finish(request, document)


async def _explained(request: Request[Member], plan: Any, verbosity: str) -> Document:
    """Return the sections of one plan, under the stage names that MongoDB gives it."""
    document: Document = plan.explain(verbosity, await _execution(request, plan, verbosity))
    if request.command.name in ("aggregate", "find") and isinstance(plan, Plan):
        index = express_index(plan.query, plan.winner)
        if index is not None:
            as_express(document, index)
    if not request.command.writes:
        _show_shard_filter(request, document)
    return document


def _show_shard_filter(request: Request[Member], document: Document) -> None:
    if request.node.versions.scope(request, request.target).ownership is not None:
        add_shard_filter(document)


async def _execution(
    request: Request[Member], plan: Any, verbosity: str, started: Any = None
) -> Any:
    """Run a plan to completion if the verbosity includes execution statistics."""
    if verbosity == "queryPlanner":
        return None
    execution = started or plan.open()
    while not execution.done:
        if isinstance(execution, explain_writes.DryRun):
            await execution.fetch(request.op, YIELD_DOCUMENTS)
        else:
            await next_records(execution, request.op, YIELD_DOCUMENTS)
        await request.op.yield_point()
    return execution


def _finish(request: Request[Member], document: Document) -> Document:
    """Add the fields that all explain replies share."""
    node = request.node
    statistics = document.get("executionStats")
    if statistics is not None:
        statistics["executionTimeMillis"] = request.op.elapsed_ms()
    command = {
        name: value for name, value in request.body.items() if name not in ("lsid", "$clusterTime")
    }
    sort_memory = request.node.parameters[find.SORT_MEMORY]
    if request.command.name in KINDS:
        shape_command = {request.command.name: request.target, **request.args}
        whole = request.args.get(ORIGINAL_SHAPE_HASH)
        document["queryShapeHash"] = whole or hash_of(shape_of_command(shape_command, request.db))
    return {
        "explainVersion": "1",
        **document,
        "command": command | {"$db": request.db},
        "serverInfo": {
            "host": node.host.rpartition(":")[0],
            "port": int(node.host.rpartition(":")[2]),
            "version": MONGODB_VERSION,
            "gitVersion": "psdb",
        },
        "serverParameters": {find.SORT_MEMORY: sort_memory},
    }


def _nothing(request: Request[Member], verbosity: str) -> Document:
    """Explain a query on a collection that does not exist."""
    document: Document = {
        "queryPlanner": {
            "namespace": request.op.ns,
            "parsedQuery": {},
            "indexFilterSet": False,
            "winningPlan": {"stage": "EOF"},
            "rejectedPlans": [],
        }
    }
    if verbosity != "queryPlanner":
        document["executionStats"] = {
            "executionSuccess": True,
            "nReturned": 0,
            "executionTimeMillis": 0,
            "totalKeysExamined": 0,
            "totalDocsExamined": 0,
            "executionStages": {"stage": "EOF", "nReturned": 0},
        }
    return document


def _plan_find(request: Request[Member], collection: Collection) -> Any:
    find.check_options(request.args)
    return find.make_plan(request, collection, bounds_memory=False)[0]


class _CountPlan:
    """The plan of a `count`, which applies skip and limit to its statistics."""

    def __init__(self, plan: Any, args: Document) -> None:
        self._plan = plan
        self._skip = args.get("skip", 0)
        self._limit = count_limit(args)

    def open(self) -> Any:
        return self._plan.open()

    def explain(self, verbosity: str, execution: Any) -> Document:
        """Explain the plan. A count returns no documents, so `nReturned` is 0."""
        document: Document = self._plan.explain(verbosity, execution)
        statistics = document.get("executionStats")
        if statistics is not None:
            stage = statistics["executionStages"]
            found = max(0, stage["nCounted"] - self._skip)
            stage["nSkipped"] = stage["nCounted"] - found
            stage["nCounted"] = min(found, self._limit) if self._limit else found
            statistics["nReturned"] = 0
        return document


def _plan_count(request: Request[Member], collection: Collection) -> _CountPlan:
    plan = count_distinct.query_plan(request, collection)
    if count_distinct.is_whole(request):
        plan = fast_count_plan(plan)
    return _CountPlan(plan, request.args)


async def explain_aggregate(request: Request[Member], args: Document, verbosity: str) -> Document:
    """Explain a pipeline: the query plan, followed by the remaining stages."""
    name = name_of(request) if type(request.target) is str else None
    aggregation = Aggregation(request, name, args["pipeline"], args)
    pipeline, collection = aggregation.pipeline, aggregation.collection
    if isinstance(pipeline.writes, MergeStage):
        await aggregation.ports.merge_key(pipeline.writes.target)
    stages = pipeline.serialize()
    if isinstance(pipeline.source_stage, SearchStage):
        stages[0] = await pipeline.source_stage.explain(Run(aggregation.ports, aggregation.env))
    if pipeline.source_stage is not None:
        return _finish(request, {"stages": stages})
    vectorized: list[Document] = []
    counts: list[int] = []
    found_as = as_find(stages) if collection is not None and collection.name == name else None
    if collection is None:
        document, done = _nothing(request, verbosity), 0
    elif found_as is not None:
        shared: Document = {option: args[option] for option in _SHARED if option in args}
        with bypass_plan_cache():
            plan = _plan_find(replace(request, args={**found_as, **shared}), collection)
        document, done = await _explained(request, plan, verbosity), None
    else:
        with bypass_plan_cache():
            found = plan_source(
                collection, pipeline, aggregation.env, args.get("hint"), aggregation.ports.scope
            )
        done = found.done
        execution = None if verbosity == "queryPlanner" else found.plan.open()
        vectorized, counts = await _run_stages(aggregation, found, execution)
        execution = await _execution(request, found.plan, verbosity, execution)
        document = found.plan.explain(verbosity, execution)
        _show_shard_filter(request, document)
    if done is not None and done < len(stages):
        document = with_stages(document, stages[done:], counts)
    return _finish(request, document | ({"vectorizedStages": vectorized} if vectorized else {}))


async def _run_stages(
    aggregation: Aggregation, found: PlannedSource, execution: Any
) -> tuple[list[Document], list[int]]:
    """Run the stages after the plan, unless `execution` is None, and without writing.

    Return the description of those that use columns, and the known counts for `with_stages`.
    """
    pipeline, ports, read_ahead = aggregation.pipeline, aggregation.ports, None
    run = ports.start(pipeline, aggregation.env, allow_disk_use=True)
    if may_use_columns(pipeline, found, encodes=True):
        columns = columnar.pipeline.ColumnPipeline(pipeline, found.done)
        if execution is None:
            return columns.explain(with_statistics=False), []
        source = ColumnSource(found.plan.query, execution)
        if await source.is_large(ports.op, pipeline):
            results = columns.run_vectorized(source.batches(lambda: ports.op), run)
            count = sum([len(batch) async for batch in results])
            return columns.explain(with_statistics=True), [count] * (len(columns.stages) == 1)
        read_ahead = source.read_ahead
    counts: list[int] = []
    if execution is not None:
        if found.near is not None:
            run = replace(run, nearest_first=(found.near.path, found.near.condition))
        meta = record_meta(found.plan, execution, found.wanted) if found.wanted else None
        needs_fields = not found.plan.query.count
        rows = scan(ports, execution, needs_fields=needs_fields, meta=meta, read_ahead=read_ahead)
        async for _ in pipeline.run(rows, run, skip_stages=found.done, counts=counts):
            pass
    return [], counts


_SHARED: Final = ("collation", "hint", "let")
"""The `aggregate` options that also apply to a `find`."""


_PLANNERS: Final[dict[str, Callable[[Request[Member], Collection], Any]]] = {
    "aggregate": _plan_find,
    "count": _plan_count,
    "delete": explain_writes.plan_delete,
    "distinct": count_distinct.query_plan,
    "find": _plan_find,
    "findAndModify": explain_writes.plan_find_and_modify,
    "update": explain_writes.plan_update,
}

COMMANDS = (Command("explain", explain, api_v1=True, secondary_ok=False),)
