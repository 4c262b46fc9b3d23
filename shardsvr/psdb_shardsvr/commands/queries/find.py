"""The `find` command: planning, projection, the first batch and the cursor."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import FIRST_BATCH_COUNT, YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pausable
from psdb_query.filters.restricted import reject_near
from psdb_query.stages.fragments import EXAMINED, is_for_stages
from psdb_server.arguments.natural_order import split_natural
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.first_batch import open_cursor
from psdb_server.dispatch.operations import Operation
from psdb_server.query_contexts import parse_collation
from psdb_shardsvr.catalog.collections import check_no_text
from psdb_shardsvr.catalog.query_settings import apply_query_settings
from psdb_shardsvr.commands.queries import views
from psdb_shardsvr.commands.queries.pipeline_ports import ports_for
from psdb_shardsvr.commands.queries.sources import prepared_source, source_of
from psdb_shardsvr.commands.targets import find_collection
from psdb_shardsvr.member import Member
from psdb_shardsvr.pipelines.spilled_sort import SpilledSort
from psdb_shardsvr.planning import Query, SortOverflowError, next_records
from psdb_shardsvr.planning.stages.column_scan import may_vectorize
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.reads import buckets
from psdb_shardsvr.reads.access_rules import plan_read
from psdb_shardsvr.reads.metadata import check_available, key_projection, meta_projection
from psdb_shardsvr.reads.oplog import LogScan, OplogSource, direction_of
from psdb_shardsvr.reads.prepared_reads import FIND_OPTIONS, prepare_find
from psdb_shardsvr.reads.projector import Project, Projector, project_each
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.reads.tailing import TailSource, check_tailable
from psdb_shardsvr.replication.oplog.local_collections import is_log
from psdb_shardsvr.transactions.snapshot_reads import first_reply
from psdb_store.records.collection import Collection, Record

SORT_MEMORY: Final = "internalQueryMaxBlockingSortMemoryUsageBytes"
_VECTORIZED_STEP_MAX: Final = 2048
"""Long steps spread the fixed cost of NumPy calls."""


class FindSource:
    """A cursor source over the execution of a query plan.

    Args:
        project: None returns the stored documents.
        step: How many records to pass to it at a time.
        spilled: The external sort that replaces the execution if its sort overflows.
        scripts: The script engine, if the projection needs it.
    """

    def __init__(
        self,
        execution: Any,
        project: Project | None,
        step: int,
        spilled: SpilledSort | None,
        scripts: Any,
    ) -> None:
        self._execution, self._project, self._step = execution, project, step
        self._spilled, self._scripts = spilled, scripts
        self._held: list[Record] = []
        self.exhausted = False

    @pausable
    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` documents, or fewer once they exceed `YIELD_BYTES`."""
        wanted = count or YIELD_DOCUMENTS
        result: list[bytes] = []
        size = 0
        while len(result) < wanted and size <= YIELD_BYTES:
            room = min(wanted - len(result), self._step)
            records = self._held[:room] or await self._next(op, room)
            if self._project is None or not records:
                raws = [record.raw for record in records]
            else:
                work = partial(self._project, records)
                raws = work() if self._scripts is None else await self._scripts.run(op, work)
                self._held = (self._held or records)[len(raws) :]
                if len(raws) < len(records):  # the codec cannot take so many
                    self._step = min(self._step, YIELD_DOCUMENTS)
            result += raws
            size += sum(map(len, raws))
            if self._execution.done and not self._held:
                self.exhausted = True
                break
            await op.yield_point()
        return result

    async def _next(self, op: Operation, count: int) -> list[Any]:
        """Return the next records, switching to an external sort if memory overflows."""
        execution = self._execution
        if self._spilled is not None and execution is self._spilled:
            records: list[Any] = await self._spilled.next_records(op, count)
            return records
        try:
            return await next_records(execution, op, count)
        except SortOverflowError:
            if self._spilled is None:
                raise
            self._execution = self._spilled
            return await self._next(op, count)

    async def close(self) -> None:
        self.exhausted = True
        if self._spilled is not None:
            await self._spilled.close()


def check_options(args: Document) -> None:
    """Reject `min` or `max` without a hint."""
    for name in ("min", "max"):
        if args.get(name) and not args.get("hint"):
            raise MongoError(
                51173, "When using min()/max() a hint of which index to use must be provided"
            )


@pausable
async def find(request: Request[Member]) -> Reply:
    """Run a query."""
    args = request.args
    measurements = buckets.time_series_of(request.node.collections, request)
    if measurements is not None:
        source = open_find(request, measurements)
        is_tracked = request.node.sharding.ownership(measurements.ns) is not None
        shard = (request.node.identity.shard_name or "") if is_tracked else ""
        packed = buckets.BucketSource(source, measurements.options["timeseries"], shard)
        return await first_batch(request, packed)
    collection = find_collection(request)
    if collection is not None and collection.is_view:
        apply_query_settings(request.node.settings, request)
        check_options(args)
        return await first_batch(request, views.open_find(request, collection))
    if (whole := _prepared(request, collection)) is not None:
        return first_reply(request.op, 0, whole)
    apply_query_settings(request.node.settings, request)
    check_options(args)
    tails = check_tailable(args, collection)
    if tails and request.generic.autocommit is not None:
        raise MongoError(
            Code.INVALID_OPTIONS, "It is illegal to open a tailable cursor in a transaction"
        )
    if collection is None:
        compile_find(request, None)
        return first_reply(request.op, 0, [])
    if is_log(collection):
        return await first_batch(request, _open_log(request, collection))
    if tails:
        return await first_batch(request, _open_tail(request, collection))
    source = open_find(request, collection)
    return await first_batch(request, source)


def _prepared(request: Request[Member], collection: Collection | None) -> list[bytes] | None:
    """Return the whole result if a lookup finds it, or None."""
    args = request.args
    if (
        not FIND_OPTIONS.issuperset(args)
        or (source := prepared_source(request, collection)) is None
    ):
        return None
    state = source.state
    spec = args.get("collation")
    collation = parse_collation(spec) if spec else state.collection.collation
    read = prepare_find(request.node.contexts, state.collection, args, collation)
    return None if read is None else read.run(source, args.get("filter", {}))


@pausable
def compile_find(request: Request[Member], collection: Collection | None) -> Read:
    args = request.args
    member = request.node
    collation = args.get("collation")
    if not collation and collection is not None:
        collation = collection.options.get("collation")
    context, env = member.contexts.of(request).open(collation)
    if collection is not None and collection.is_timeseries:
        reject_near(args.get("filter"))
    compiler = compiler_for(member.optimizations, collection, context)
    chosen = compiler.filter(args.get("filter", {}))
    sort, hint = split_natural(args.get("sort"), args.get("hint"))
    sorter = compiler.sort(sort) if sort else None
    projection = None
    if args.get("projection"):
        projection = compiler.projection(args["projection"], chosen)
    if (sorter is not None and sorter.needs_meta) or (projection and projection.needs_meta):
        check_available(chosen, sorter, projection)
    read = Read(context, env, chosen.spec, chosen, sorter, hint=hint, is_live=True)
    read.skip, read.limit = args.get("skip", 0), args.get("limit") or None
    read.options = {"projection": projection, "min": args.get("min"), "max": args.get("max")}
    if collection is None:
        check_no_text(chosen, request.op.ns)
    return read


@pausable
def plan_find(
    request: Request[Member], collection: Collection, *, is_explained: bool = False
) -> ReadPlan:
    source, read = source_of(request, collection), compile_find(request, collection)
    memory_bytes = request.node.parameters[SORT_MEMORY]
    spills = read.sort is not None and _may_spill(request, read)
    # `explain` has no external sort, so it keeps in memory what the query would spill.
    read.options["bounds_memory"] = not (is_explained and spills)
    read.options["sort_memory_bytes"] = memory_bytes
    if spills and (early := request.node.world.spill_sizes):
        read.options["spill_bytes"] = early.sort_bytes
    if request.args.get("returnKey"):
        read.options["projection"] = None
    else:
        read.is_unordered = read.has_total_order
    return plan_read(source, read)


@pausable
def open_find(request: Request[Member], collection: Collection) -> FindSource:
    """Plan a find and open its source."""
    opened = plan_find(request, collection).open()
    plan, execution, scripts = opened.planned, opened.running, opened.read.context.javascript
    projection, env = plan.query.projection, plan.query.env
    # As in MongoDB, `returnKey` overrides the projection and `showRecordId`.
    returns_key = request.args.get("returnKey")
    project: Project | None = None
    step, projector = YIELD_DOCUMENTS, None
    if returns_key:
        project = partial(
            project_each, key_projection(plan, execution, request.args.get("projection"))
        )
    elif (shows_id := request.args.get("showRecordId", False)) or (
        projection and projection.needs_meta
    ):
        shape = meta_projection(plan, execution, projection, env, shows_record_id=shows_id)
        project = partial(project_each, shape)
    elif projection is not None:
        projector = Projector(projection, env)
        project, step = _projecting(plan.query, projector)
    spilled = None
    if (
        plan.query.sort is not None
        and not plan.sorted_by_index
        and _may_spill(request, opened.read)
    ):
        spilled = SpilledSort(ports_for(request), opened, projector)
    is_scripted = scripts is not None and scripts.used
    return FindSource(execution, project, step, spilled, scripts if is_scripted else None)


def _projecting(query: Query, projector: Projector) -> tuple[Project, int]:
    """Return a projector's function for a query, and the number of records to pass at a time."""
    collection = query.collection
    size = collection.data_size_bytes
    allows_numpy = query.filter.context.vectorized and not collection.virtual
    if not (may_vectorize(query) or (allows_numpy and size >= projector.vectorized_bytes)):
        return partial(projector.project, None), YIELD_DOCUMENTS
    step = min(_VECTORIZED_STEP_MAX, YIELD_BYTES * collection.count // max(1, size))
    return partial(projector.project, query.state), max(1, step)


def _may_spill(request: Request[Member], read: Read) -> bool:
    assert read.filter is not None
    if read.filter.is_scripted or request.args.get("returnKey"):
        return False
    default = request.node.parameters["allowDiskUseByDefault"]
    return bool(request.args.get("allowDiskUse", default))


def _open_tail(request: Request[Member], collection: Collection) -> TailSource:
    """Open a tailable cursor's source. On an empty collection it is exhausted immediately."""
    read = compile_find(request, collection)
    assert read.filter is not None
    if read.filter.near is not None:
        raise MongoError(Code.BAD_VALUE, "Tailable cursors and geo $near cannot be used together")
    member = request.node
    source = TailSource(
        member.storage.holder(collection.db, collection.name),
        member.world.clock,
        member.collections.state_of(request.op, collection),
        collection,
        member.acquisitions.scope(request, request.target).guarded(read.filter),
        read.env,
        read.options["projection"],
        request.args,
    )
    collection.tailable_scans += 1
    source.exhausted = not source.state.count
    return source


def _open_log(request: Request[Member], collection: Collection) -> Any:
    """Open the source of a `find` on the oplog."""
    args, engine = request.args, request.node.engine
    direction = direction_of(args)
    if not direction:
        return views.open_find(request, collection)
    read = compile_find(request, collection)
    assert read.filter is not None
    has_shortcuts = request.node.optimizations.attempts("oplogShortcuts")
    scan = LogScan(
        engine,
        read.filter.context.version,
        args.get("filter"),
        backwards=direction < 0,
        tails=args.get("tailable", False),
        newest=request.node.newest_entry if has_shortcuts else None,
    )
    projection = read.options["projection"]
    return OplogSource(
        scan, engine, read.filter, read.env, projection, args, uses_headers=has_shortcuts
    )


async def first_batch(
    request: Request[Member], source: Any, size: int = FIRST_BATCH_COUNT
) -> RawReply:
    """Reply with the first batch of a `find`, or with `size` results of an `aggregate`."""
    args, op = request.args, request.op
    size, is_last = args.get("batchSize", size), args.get("singleBatch", False)
    limit = args.get("limit") or size + 1
    cursor, batch = await open_cursor(request, op.ns, source, min(size, limit), is_last=is_last)
    cursor.tailable, cursor.await_data = args.get("tailable", False), args.get("awaitData", False)
    if cursor.id and len(batch) >= limit and not cursor.tailable:
        await request.node.cursors.end(cursor)
        cursor.id = 0
    reply = first_reply(op, cursor.id, batch)
    if is_for_stages(request.body):
        reply.append(bson_codec.encode({EXAMINED: Int64(sum(op.examined()))})[4:-1])
    return reply


COMMANDS = (bind("find", find),)
