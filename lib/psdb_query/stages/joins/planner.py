"""Chooses the algorithm of `join_algorithms` for one execution of a `$lookup`."""

from __future__ import annotations

from psdb_query.stages.joins.correlated_join import CorrelatedJoin
from psdb_query.stages.joins.documents_join import DocumentsJoin
from psdb_query.stages.joins.join_algorithms import (
    EqualityJoin,
    EqualityPipelineJoin,
    Join,
    JoinStage,
    RandomViewJoin,
    UncorrelatedJoin,
    varies,
)
from psdb_query.stages.joins.time_bounds import series_of
from psdb_query.stages.joins.views import open_foreign
from psdb_query.stages.model import Run


async def plan_join(stage: JoinStage, run: Run) -> Join:
    if not stage.collection:
        return _algorithm(stage, run)
    foreign = await open_foreign(run, stage.context, stage.database, stage.collection)
    view = await foreign.view()
    is_random = view is not None and view.dependencies.is_random
    join = RandomViewJoin(stage, run) if is_random else _algorithm(stage, run)
    join.foreign = foreign
    may_skip = stage.pipeline is not None and series_of(foreign) is not None
    return await join.bounded_by_time() if may_skip else join


def _algorithm(stage: JoinStage, run: Run) -> Join:
    pipeline, uses = stage.pipeline, stage.context.expressions.uses
    is_search = pipeline is not None and pipeline.is_search
    if pipeline is not None and stage.equality is None:
        written = enumerate(pipeline.stage_dependencies)
        at = next((at for at, each in written if varies(each, stage)), None)
        if at is None and uses("uncorrelatedCache"):
            return UncorrelatedJoin(stage, run)
        return Join(stage, run) if at is None or is_search else CorrelatedJoin(stage, run, at)
    if is_search or not uses("hashJoin"):
        return Join(stage, run)
    if not stage.collection:
        return DocumentsJoin(stage, run)
    return (EqualityPipelineJoin if pipeline and pipeline.stages else EqualityJoin)(stage, run)
