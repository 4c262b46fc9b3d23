"""Splitting a `$facet` for shards, if each of its sub-pipelines needs only a page or a count.

Each shard then runs the beginning of every sub-pipeline and sends those few results, labeled with
their sub-pipeline, instead of all its documents. Only ordinary stages are used at both ends.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from psdb_query.stages.grouping.facet import FacetStage
from psdb_query.stages.grouping.group import GroupStage, make_group
from psdb_query.stages.model import Stage, StageContext
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.shard_fields import projection_for
from psdb_query.stages.sort import SortStage
from psdb_query.stages.streaming.match import MatchStage, make_match
from psdb_query.stages.streaming.projection import PARSERS as PROJECTIONS
from psdb_query.stages.streaming.slicing import LimitStage
from psdb_query.stages.streaming.unwind import PARSERS as UNWINDS

_ROWS_MAX: Final = 1000
"""A shard holds the results of a sub-pipeline in memory, so only this many may be needed."""
_PIPELINES_MAX: Final = 32


def split_facet(
    facet: FacetStage, order: SortStage | None, context: StageContext
) -> tuple[list[Stage], FacetStage] | None:
    """Return the shards' stages and the router's, for input that is sorted by `order`, if any."""
    if len(facet.pipelines) > _PIPELINES_MAX:
        return None
    on_shards: dict[str, Pipeline] = {}
    merging: dict[str, Pipeline] = {}
    for number, (name, pipeline) in enumerate(facet.pipelines.items()):
        if pipeline.dependencies.metadata:
            return None
        own, label = pipeline.context, str(number)
        filters = list(takewhile(lambda stage: type(stage) is MatchStage, pipeline.stages))
        rest = pipeline.stages[len(filters) :]
        if not rest or (merge := _merging(rest[0], order, own)) is None:
            return None
        selection = [make_match({"r.k": label}, own), *PROJECTIONS["$replaceWith"]("$r.v", own)]
        kept = [] if merge.reads_exhaustive else projection_for([merge, *rest[1:]], own)
        on_shards[label] = pipeline.part([*filters, *kept, rest[0]])
        merging[name] = pipeline.part([*selection, merge, *rest[1:]])
    merger = FacetStage(merging)
    merger.checks_expansion = facet.checks_expansion
    return [FacetStage(on_shards), *_labeling(context)], merger


def _merging(stage: Stage, order: SortStage | None, context: StageContext) -> Stage | None:
    """Return the stage that combines the shards' results of a stage, if those are few."""
    if isinstance(stage, LimitStage) and stage.count <= _ROWS_MAX:
        return stage if order is None else order.with_limit(stage.count)
    if isinstance(stage, SortStage) and stage.limit is not None and stage.limit <= _ROWS_MAX:
        return stage
    if isinstance(stage, GroupStage) and _is_count(stage):
        sums = {name: {"$sum": f"${name}"} for name in stage.accumulators}
        return make_group({"_id": "$_id", **sums}, context)
    return None


def _is_count(group: GroupStage) -> bool:
    return all(part.is_constant for part in group.key.expressions) and all(
        each.name == "$sum" and type(each.argument) is int for each in group.accumulators.values()
    )


def _labeling(context: StageContext) -> Sequence[Stage]:
    """Return stages that turn the output of `$facet` into documents `{r: {k: label, v: row}}`."""
    pairs = PROJECTIONS["$project"]({"r": {"$objectToArray": "$$ROOT"}}, context)
    return [*pairs, *UNWINDS["$unwind"]("$r", context), *UNWINDS["$unwind"]("$r.v", context)]
