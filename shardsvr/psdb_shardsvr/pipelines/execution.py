"""Runs the remaining stages of a `ReadPlan` over its records, as documents, columns or BSON."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_BYTES
from psdb_base.scheduling.pausing import pausable
from psdb_query import columnar
from psdb_query.stages.meta import MetaBatch
from psdb_query.stages.model import NOTHING, Run, close
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.pipelines.column_source import ColumnSource, may_use_columns
from psdb_shardsvr.reads.metadata import record_meta
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_store.records.field_reader import FieldReader
from psdb_store.records.record import pieces_of

_EMPTY: Final[Document] = {}


@pausable
async def run_stages(
    plan: ReadPlan, run: Run, current_op: Callable[[], Operation], *, encodes: bool
) -> AsyncIterator[Batch]:
    """Yield the results of an open plan. With `encodes`, a batch may be an `EncodedBatch`."""
    pipeline = plan.read.pipeline
    assert pipeline is not None
    if plan.nearest_first or run.nearest_first:
        run = replace(run, nearest_first=plan.nearest_first)
    if may_use_columns(plan, encodes=encodes) and await ColumnSource(plan).is_large(current_op()):
        plan.columns = columnar.pipeline.ColumnPipeline(pipeline, plan.done)
        columns = _observed(ColumnSource(plan).batches(current_op), plan, run)
        results = plan.columns.run(columns, run, encodes=encodes)
    else:
        results = _documents(plan, current_op, encodes=encodes)
        if plan.stages:
            results = pipeline.run(_observed(results, plan, run), run, skip_stages=plan.done)
    try:
        async for batch in results:
            yield batch
    finally:
        if plan.source.is_nested:
            plan.charge(current_op(), run.work)
        await close(results)


def _observed(batches: AsyncIterator[Any], plan: ReadPlan, run: Run) -> AsyncIterator[Any]:
    """Measure the input of a pipeline that is being explained."""
    if run.report is None or plan.source.is_nested:
        return batches
    return run.report.observed(run.report.source, batches)


@pausable
async def _documents(
    plan: ReadPlan, current_op: Callable[[], Operation], *, encodes: bool
) -> AsyncIterator[Batch]:
    """Yield the input of the stages, and decode it only if they read it."""
    stages = plan.stages
    needed = needed_paths(stages[1:] if plan.nearest_first else stages)
    if plan.nearest_first and needed is not None:  # `$geoNear` reads only the index's field
        needed |= {plan.nearest_first[0]}
    fields = needed and {path.partition(".")[0] for path in needed}
    reader = FieldReader(plan.source.state, fields, plan.read.context.uses)
    meta = record_meta(plan.planned, plan.running, plan.metadata) if plan.metadata else None
    async with aclosing(plan.batches(current_op)) as batches:
        async for records in batches:
            if meta is not None:
                yield MetaBatch(reader.documents(records), list(map(meta, records)))
            elif needed == NOTHING:
                yield [_EMPTY] * len(records)
            elif encodes and not stages:
                yield EncodedBatch([record.raw for record in records])
            else:  # a batch of documents is freed in one step, so it must not hold too many bytes
                is_heavy = sum([len(record.raw) for record in records]) > YIELD_BYTES
                for piece in pieces_of(records) if is_heavy else (records,):
                    if is_heavy and fields:
                        yield [record.excerpt(fields) for record in piece]
                    else:
                        yield reader.documents(piece)
