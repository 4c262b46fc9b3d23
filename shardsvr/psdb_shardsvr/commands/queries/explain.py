"""The `explain` command, which reports query plans using MongoDB's stage names."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.identifiers.addresses import split_address
from psdb_base.limits import MONGODB_VERSION, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pausable
from psdb_query import columnar
from psdb_query.filters import compile_filter
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_query.stages.events.change_stream import is_change_stream
from psdb_query.stages.output import MergeStage
from psdb_query.stages.search import SearchStage
from psdb_query.stages.statistics import Report, Work
from psdb_server.arguments.numbers import count_limit
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.dispatch.nested import explained_request
from psdb_server.execution.explain_size import within_size_limit
from psdb_server.execution.map_reduce import parse_output, pipeline_of
from psdb_server.execution.view_reads import as_aggregate
from psdb_server.query_contexts import parse_collation
from psdb_shardsvr.catalog.query_settings import apply_query_settings
from psdb_shardsvr.commands.queries import count_distinct, explain_writes, find
from psdb_shardsvr.commands.queries.aggregation import Aggregation
from psdb_shardsvr.commands.queries.explain_pipeline import plan_stage, with_stages
from psdb_shardsvr.commands.targets import find_collection, name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.pipelines.column_source import may_use_columns
from psdb_shardsvr.planning import bypass_plan_cache, fast_count_plan, next_records
from psdb_shardsvr.planning.explain import add_shard_filter, collation_field
from psdb_shardsvr.planning.express import as_express, express_index
from psdb_store.records.collection import Collection

VERBOSITIES: Final = ("allPlansExecution", "executionStats", "queryPlanner")


@pausable
async def explain(request: Request[Member]) -> Reply:
    """Explain a find, count, distinct, aggregate, mapReduce, update, delete or findAndModify."""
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
    if command.query_settings:
        apply_query_settings(nested.node.settings, nested, explain=True)
    if command.name == "aggregate":
        return await explain_aggregate(nested, nested.args, verbosity)
    if command.name == "mapReduce":
        return await _explain_map_reduce(nested, verbosity)
    return await _explain_plan(nested, planner, verbosity)


async def _explain_map_reduce(request: Request[Member], verbosity: str) -> Document:
    """Explain the query that selects the input. The functions are not run."""
    args = request.args
    parse_output(args["out"], request.db)
    source = {"pipeline": pipeline_of(args), "collation": args.get("collation")}
    reply = await explain_aggregate(request, source, verbosity)
    if "stages" in reply:
        return reply
    del reply["queryPlanner"]["optimizedPipeline"]
    cursor = {name: reply.pop(name) for name in ("queryPlanner", "executionStats") if name in reply}
    return {"explainVersion": "1", "stages": [{"$cursor": cursor}], **reply}


@pausable
async def _explain_plan(
    request: Request[Member], planner: Callable[[Request[Member], Collection], Any], verbosity: str
) -> Document:
    name_of(request)
    request.op.may_look_up = False  # a lookup has no stages to show
    collection = find_collection(request)
    if collection is None:
        compile_filter(
            request.args.get("filter", request.args.get("query")) or {},
            request.node.contexts.of(request).compiling(None),
        )
        document = _nothing(request, verbosity, parse_collation(request.args.get("collation")))
    elif collection.is_view:
        translated = as_aggregate(request.command.name, request.args, collection.ns)
        nested = replace(request, args=translated)
        return await explain_aggregate(nested, nested.args, verbosity)
    else:
        with bypass_plan_cache():
            plan = planner(request, collection)
        execution = None if verbosity == "queryPlanner" else plan.open()
        failure = execution and await _run_to_end(request, execution)
        document = _explained(request, plan, verbosity, execution)
        if failure:
            document["executionStats"] |= failure
    return _finish(request, document)


@pausable
def _explained(
    request: Request[Member], plan: Any, verbosity: str, execution: Any, *, is_find: bool = False
) -> Document:
    """Return the sections of one plan, under the stage names that MongoDB gives it."""
    document: Document = plan.explain(verbosity, execution)
    if is_find or request.command.name == "find":
        if (index := express_index(plan.query, plan.winner)) is not None:
            as_express(document, index)
    if not request.command.writes:
        if request.node.acquisitions.scope(request, request.target).ownership is not None:
            add_shard_filter(document)
    return document


async def _run_to_end(request: Request[Member], execution: Any) -> Document:
    """Run a plan, and return the fields of `executionStats` that report its failure, if any."""
    try:
        while not execution.done:
            await next_records(execution, request.op, YIELD_DOCUMENTS)
            await request.op.yield_point()
    except MongoError as error:
        if is_interruption(error) or error.code in (Code.STALE_CONFIG, Code.STALE_DB_VERSION):
            raise
        return {
            "executionSuccess": False,
            "errorMessage": error.message,
            "errorCode": int(error.code),
            "failed": True,
        }
    return {}


@pausable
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
    if request.command.query_settings:
        shape_command = {request.command.name: request.target, **request.args}
        whole = request.args.get(ORIGINAL_SHAPE_HASH)
        document["queryShapeHash"] = whole or hash_of(shape_of_command(shape_command, request.db))
    reply = {
        "explainVersion": "1",
        **document,
        "command": command | {"$db": request.db},
        "serverInfo": {
            "host": split_address(node.host)[0],
            "port": split_address(node.host)[1],
            "version": MONGODB_VERSION,
            "gitVersion": "psdb",
        },
        "serverParameters": {find.SORT_MEMORY: sort_memory},
    }
    return within_size_limit(reply)


def _nothing(request: Request[Member], verbosity: str, collation: object) -> Document:
    """Explain a query on a collection that does not exist."""
    plan: Document = {"stage": "EOF"}
    stages = plan | {"nReturned": 0}
    if request.command.name == "count":
        plan = {"stage": "COUNT", "inputStage": plan}
        stages = plan | {"nReturned": 0, "nCounted": 0, "nSkipped": 0, "inputStage": stages}
    document: Document = {
        "queryPlanner": {
            "namespace": request.op.ns,
            "parsedQuery": {},
            **collation_field(collation),
            "indexFilterSet": False,
            "winningPlan": plan,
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
            "executionStages": stages,
        }
    if verbosity == "allPlansExecution":
        document["executionStats"]["allPlansExecution"] = []
    return document


@pausable
def _plan_find(request: Request[Member], collection: Collection) -> Any:
    find.check_options(request.args)
    return find.plan_find(request, collection, is_explained=True).planned


class _CountPlan:
    """The plan of a `count`, which applies skip and limit to its statistics."""

    def __init__(self, plan: Any, args: Document) -> None:
        self._plan = plan
        self._skip = args.get("skip", 0)
        self._limit = count_limit(args)

    def open(self) -> Any:
        return self._plan.open()

    @pausable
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


@pausable
def _plan_count(request: Request[Member], collection: Collection) -> _CountPlan:
    plan = count_distinct.query_plan(request, collection)
    return _CountPlan(plan.access or fast_count_plan(plan.source.plan(plan.read)), request.args)


@pausable
def _plan_distinct(request: Request[Member], collection: Collection) -> Any:
    return count_distinct.query_plan(request, collection).planned


@pausable
async def explain_aggregate(request: Request[Member], args: Document, verbosity: str) -> Document:
    """Explain a pipeline: the query plan, followed by the remaining stages."""
    if request.command.name == "aggregate" and request.body.get("writeConcern") is not None:
        raise MongoError(
            Code.FAILED_TO_PARSE, "Aggregation explain does not support the 'writeConcern' option"
        )
    name = name_of(request) if type(request.target) is str else None
    aggregation = Aggregation(request, name, args["pipeline"], args)
    pipeline, collection = aggregation.pipeline, aggregation.collection
    if isinstance(pipeline.writes, MergeStage):
        await aggregation.ports.merge_key(pipeline.writes.target)
    request.op.may_look_up = False
    report, is_run = Report(request.op.elapsed_ms), verbosity != "queryPlanner"
    run = replace(aggregation.ports.start(aggregation.env), report=report)
    with bypass_plan_cache():
        plan = aggregation.plan()
    if is_run and is_change_stream(args["pipeline"]):  # it never ends, so no event is read
        report.update((stage, Work()) for stage in pipeline.stages)
    elif is_run and not pipeline.is_search:
        async for _ in aggregation.ports.run(collection, pipeline, plan, run, encodes=True):
            pass
    if pipeline.source_stage is not None:
        stages = list(map(report.describe, pipeline.stages))
        if isinstance(pipeline.source_stage, SearchStage):
            stages[0] = await pipeline.source_stage.explain(run)
        return _finish(request, {"stages": stages})
    if plan is None:
        nothing = _nothing(request, verbosity, pipeline.context.expressions.collation)
        return _finish(request, with_stages(nothing, pipeline.stages, run))
    is_find = all(map(plan_stage, plan.stages))
    document = _explained(request, plan.planned, verbosity, plan.execution, is_find=is_find)
    document = with_stages(document, plan.stages, run)
    if not is_run and may_use_columns(plan, encodes=True):
        plan.columns = columnar.pipeline.ColumnPipeline(plan.read.pipeline or pipeline, plan.done)
    if plan.columns is not None and plan.columns.stages:
        document["vectorizedStages"] = plan.columns.explain(with_statistics=is_run)
    return _finish(request, document)


_PLANNERS: Final[dict[str, Callable[[Request[Member], Collection], Any]]] = {
    "aggregate": _plan_find,
    "count": _plan_count,
    "delete": explain_writes.plan_delete,
    "distinct": _plan_distinct,
    "find": _plan_find,
    "findAndModify": explain_writes.plan_find_and_modify,
    "mapReduce": _plan_find,
    "update": explain_writes.plan_update,
}

COMMANDS = (bind("explain", explain),)
