"""Splitting a pipeline into a shard part and a merge part for a sharded collection.

The shards run the longest prefix that each can evaluate on its own documents. The router merges
their results and runs the remaining stages. Stages that access other collections belong to the
router's part, because shards do not route requests; but see `split_join`. Shards omit the fields
that the router does not read.

| Split point | On the shards | First step on the router |
|---|---|---|
| `$group` | partial aggregation | merge the accumulator states |
| `$group` by the shard key | all of it, up to the next split point | |
| `$sort` | sort (and limit) | merge by sort key (and limit) |
| `$sort`, `$group` of `$first` | the first of each group, sorted | merge by sort key |
| `$sort`, later a top-k `$sort` | both | both again |
| `$limit` | limit | limit |
| `$facet` of pages and counts | the page or count | merge for each sub-pipeline |
| `$sample` | sample with random keys | select by random key |
| `$geoNear` | sort by distance | merge by distance |
| a search stage | search, without orphans | merge the hits by score, and add up counts and facets |
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import accumulate, chain, pairwise, takewhile
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.paths import overlaps
from psdb_base.documents.values import Document
from psdb_query.accumulators.core import Ranking, cannot_fail
from psdb_query.context import DEFAULT_CONTEXT, Env
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.emulation import sbe
from psdb_query.stages.geo_near import GeoNearStage
from psdb_query.stages.grouping.facet import FacetStage
from psdb_query.stages.grouping.facet_split import split_facet
from psdb_query.stages.grouping.group import GroupKey, GroupStage, make_group
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.meta import SCORE_FIELD
from psdb_query.stages.model import REPLACED, Stage, Transform, close
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.search import SearchStage
from psdb_query.stages.search_merge import MERGE_ORDER, split_search
from psdb_query.stages.shard_fields import needed_fields, projection_for
from psdb_query.stages.sort import SortStage
from psdb_query.stages.streaming.projection import PARSERS as PROJECTIONS
from psdb_query.stages.streaming.slicing import LimitStage, SampleStage, SkipStage
from psdb_query.stages.table import STAGES

_MERGED_BATCH: Final = 256
_SUMMARIZING: Final = ("$avg", "$max", "$min", "$stdDevPop", "$stdDevSamp", "$sum")
"""The accumulators that are applied to scalars, and keep one value."""


class SplitPipeline(Struct, frozen=True):
    """The shard part and the merge part of a pipeline.

    Attributes:
        shard_stages: The stages that each shard runs.
        merger: The pipeline that the router runs over the shards' results.
        sort: The order in which the shards' streams are sorted and must be merged, or None.
        shard_specs: The specifications of each of `shard_stages`, if they are known to be final.
        is_plain: The shards send ordinary documents, without scores or partial states.
        whole: The pipeline that was split.
    """

    shard_stages: tuple[Stage, ...]
    merger: Pipeline
    sort: Sorter | None
    shard_specs: tuple[list[Document], ...] = ()
    is_plain: bool = False
    whole: Pipeline | None = None

    def without_facet(self) -> SplitPipeline | None:
        """Return the split for a `$facet` whose pages are too large for a shard to hold."""
        if self.whole is None or FacetStage not in map(type, self.shard_stages):
            return None
        return _split(self.whole, (), "splitFacet")

    @property
    def shard_pipeline(self) -> list[Document]:
        """The specification to send to the shards, which compile it with place `internal`."""
        return list(chain(*self.shard_specs or [stage.wire() for stage in self.shard_stages]))

    @property
    def reads_documents(self) -> bool:
        """Whether the router's part needs the contents of the shards' results."""
        only_counts = all(type(stage) in (LimitStage, SkipStage) for stage in self.merger.stages)
        return self.sort is not None or not only_counts

    @property
    def merges_columns(self) -> bool:
        """Whether the router's part gains from vectorized execution, if its input is large."""
        stages = self.merger.stages
        if not (self.is_plain and self.merger.context.expressions.vectorized):
            return False
        vectorized = takewhile(lambda stage: STAGES[stage.name].vectorized, stages)
        return any(STAGES[stage.name].blocks for stage in vectorized)

    def explain(self, merging: list[Document] | None = None) -> Document:
        """Return the `splitPipeline` of explain output, given that of the router's stages."""
        merging = merging or self.merger.serialize()
        if self.sort is not None:
            merging = [{"$mergeCursors": {"sort": self.sort.spec}}, *merging]
        return {
            "shardsPart": [stage.explained() for stage in self.shard_stages],
            "mergerPart": merging,
        }


def split_pipeline(pipeline: Pipeline, shard_key: tuple[str, ...] = ()) -> SplitPipeline:
    """Split a compiled, optimized pipeline for a collection with the given shard key paths.

    A cached pipeline is split once. Its copies differ only in `$match` stages, which are replaced.
    """
    if pipeline.source_stage is not None:  # the router completes a search stage with its synonyms
        return _split(pipeline, ())
    if (name := f"split {shard_key}") not in pipeline.derived:
        split = _split(pipeline, shard_key)
        specs = tuple([stage.wire() for stage in split.shard_stages])
        pipeline.derived[name] = pipeline.stages, replace(split, shard_specs=specs)
    first, split = pipeline.derived[name]
    pairs = zip(first, pipeline.stages, strict=True)
    split = _with_stages(split, {id(old): new for old, new in pairs if old is not new})
    return replace(split, whole=pipeline)


def _with_stages(split: SplitPipeline, replacements: dict[int, Stage]) -> SplitPipeline:
    """Return a split in which some stages, given by their identity, are replaced."""
    stages, specs, merger = list(split.shard_stages), list(split.shard_specs), split.merger
    for at, stage in enumerate(stages):
        if (new := replacements.pop(id(stage), None)) is not None:
            stages[at], specs[at] = new, new.wire()
    if replacements:
        replaced = [replacements.get(id(each), each) for each in merger.stages]
        merger = merger.part(replaced)
    return SplitPipeline(tuple(stages), merger, split.sort, tuple(specs), split.is_plain)


def _split(pipeline: Pipeline, shard_key: tuple[str, ...], *excluded: str) -> SplitPipeline:
    stages, context = list(pipeline.stages), pipeline.context.expressions
    if isinstance(search := pipeline.source_stage, SearchStage):
        on_shards, merging = split_search(search)
        sorter = compile_sort(MERGE_ORDER, DEFAULT_CONTEXT)
        return _make_split(pipeline, [on_shards], [*merging, *stages[1:]], sorter)
    if _needs_scores(pipeline):
        score_stages = PROJECTIONS["$addFields"](
            {SCORE_FIELD: {"$meta": "textScore"}}, pipeline.context
        )
        shard = [stages[0], *projection_for(stages[1:], pipeline.context), *score_stages]
        return _make_split(pipeline, shard, stages[1:], None)
    for at, stage in enumerate(stages):
        is_local, shard_key = _has_local_groups(stage, shard_key), _paths_after(stage, shard_key)
        if is_local and context.uses("groupOnShards"):
            continue
        rules = [(name, rule) for name, kinds, rule in _RULES if isinstance(stage, kinds)]
        for name, rule in rules:
            if name not in context.disabled + excluded and (split := rule(pipeline, at, stage)):
                context.note_use(name)
                return split
        if rules or not STAGES[stage.name].on_shard:
            return _plain_split(pipeline, stages[:at], stages[at:], None)
        if isinstance(stage, GeoNearStage):
            near, merging = stage.split_for_shards(pipeline.dependencies.metadata)
            sorter = compile_sort({near.spec["distanceField"]: 1}, context)
            return _make_split(pipeline, [*stages[:at], near], merging + stages[at + 1 :], sorter)
    return _make_split(pipeline, stages, [], None)


def _has_local_groups(stage: Stage, shard_key: tuple[str, ...]) -> bool:
    """Return whether a stage is a `$group` whose every group lies on one shard.

    A missing field and null have the same shard key. Strings that a collation equates do not.
    """
    if type(stage) is not GroupStage or type(stage.key) is not GroupKey:
        return False
    grouped = {expression.path for expression in stage.key.expressions}
    return bool(shard_key) and stage.collation is None and grouped.issuperset(shard_key)


def _paths_after(stage: Stage, paths: tuple[str, ...]) -> tuple[str, ...]:
    """Return some paths if a stage leaves all of their values in place, or else none."""
    effect = stage.modified()
    for path in paths:
        is_kept = not effect.everything or bool({path, path.partition(".")[0]} & effect.kept)
        if not is_kept or overlaps(path, {*effect.paths, *effect.renames}):
            return ()
    return paths


def split_join(merger: Pipeline) -> tuple[Pipeline, Pipeline] | None:
    """Split a router's part that joins by equality and then groups, or return None.

    The first result ends with a partial `$group`. It can run on any subset of the documents, and
    so on the server that has the joined collections. The second merges those partial groups.
    """
    if "join" not in merger.derived:
        merger.derived["join"] = _split_join(merger)
    parts: tuple[Pipeline, Pipeline] | None = merger.derived["join"]
    return parts


def _split_join(merger: Pipeline) -> tuple[Pipeline, Pipeline] | None:
    stages, needs = merger.stages, merger.dependencies
    if not stages or not stages[0].foreign or needs.metadata or needs.calls_scripts:
        return None
    for at, stage in enumerate(stages):
        if type(stage) is GroupStage:
            if _keeps_joined_values(stages[:at], stage):
                return None
            split = _split_in_two(merger, at, stage)
            return merger.part(split.shard_stages), split.merger
        is_join = type(stage) is LookupStage and _reads_only_matches(stage)
        if not (is_join or (isinstance(stage, Transform) and STAGES[stage.name].on_shard)):
            return None
    return None


def _keeps_joined_values(stages: Sequence[Stage], group: GroupStage) -> bool:
    """Return whether partial groups may each carry a copy of a joined document.

    A router that joins receives such a document once, and its groups share it.
    """
    joined: set[str] = set()

    def reads_joined(paths: frozenset[str]) -> bool:
        return "" in joined or any(not p or p.partition(".")[0] in joined for p in paths)

    for stage in stages:
        if stage.foreign or reads_joined(stage.reads):
            effect = stage.modified()
            joined |= {""} if effect is REPLACED else effect.paths
    return any(
        reads_joined(operand.paths)
        for accumulator in group.accumulators.values()
        if accumulator.name not in _SUMMARIZING
        for operand in accumulator.operands
    )


def _reads_only_matches(stage: LookupStage) -> bool:
    """Return whether a join reads nothing but the documents that satisfy an equality."""
    inner = stage.pipeline
    return stage.equality is not None and (
        inner is None or not (inner.foreign or inner.source_stage or inner.needs_index)
    )


def _split_in_two(pipeline: Pipeline, at: int, stage: GroupStage | SampleStage) -> SplitPipeline:
    stages, (shard, merge) = pipeline.stages, stage.split_for_shards()
    if isinstance(merge, GroupStage):
        merge.merges_batches = pipeline.context.expressions.uses("batchedMerge")
    return _make_split(pipeline, [*stages[:at], shard], [merge, *stages[at + 1 :]], None)


def _split_at_sort(pipeline: Pipeline, at: int, sort: SortStage) -> SplitPipeline | None:
    if sort.implied or sort.sets_metadata:  # the next stage or the sort keys need it on the router
        return None
    if sort.limit is None and (end := _later_top_k(pipeline, at, sort)):
        # The router repeats both sorts on the shards' few results, and so breaks ties alike.
        stages = pipeline.stages
        return _plain_split(pipeline, stages[: end + 1], [sort, *stages[end:]], None)
    rest = [*([] if sort.limit is None else [LimitStage(sort.limit)]), *pipeline.stages[at + 1 :]]
    shard_stages = [*pipeline.stages[: at + 1], *_first_of_each_group(pipeline, sort, rest)]
    return _plain_split(pipeline, shard_stages, rest, sort)


def _later_top_k(pipeline: Pipeline, at: int, sort: SortStage) -> int | None:
    """Return the position of a top-k sort for which the sort at `at` only breaks ties, if any."""
    paths = () if pipeline.dependencies.metadata else tuple({p.parts[0] for p in sort.sorter.parts})
    for end, stage in enumerate(pipeline.stages[at + 1 :], at + 1):
        if isinstance(stage, SortStage):
            return end if paths and stage.limit is not None else None
        if not (isinstance(stage, Transform) and STAGES[stage.name].on_shard):
            break
        paths = _paths_after(stage, paths)
    return None


def _split_at_limit(pipeline: Pipeline, at: int, _limit: LimitStage) -> SplitPipeline:
    return _plain_split(pipeline, pipeline.stages[: at + 1], pipeline.stages[at:], None)


def _split_at_facet(pipeline: Pipeline, at: int, sort: Stage) -> SplitPipeline | None:
    """Split within the `$facet` at a position, or within one that follows a `$sort` there."""
    stages, order = pipeline.stages, None
    if type(sort) is SortStage and sort.limit is None and at + 1 < len(stages):
        order, at = sort, at + 1
    if type(facet := stages[at]) is not FacetStage:
        return None
    if order is not None and order.sorter.needs_meta:
        return None
    if (parts := split_facet(facet, order, pipeline.context)) is None:
        return None
    return _make_split(pipeline, [*stages[:at], *parts[0]], [parts[1], *stages[at + 1 :]], None)


_RULES: Final[tuple[tuple[str, Any, Callable[[Pipeline, int, Any], SplitPipeline | None]], ...]] = (
    ("splitFacet", (FacetStage, SortStage), _split_at_facet),
    ("splitGroup", GroupStage, _split_in_two),
    ("splitSample", SampleStage, _split_in_two),
    ("splitSort", SortStage, _split_at_sort),
    ("splitLimit", LimitStage, _split_at_limit),
)
"""The rules for stages that need the documents of all shards. Otherwise the router runs them."""


def _first_of_each_group(pipeline: Pipeline, sort: SortStage, rest: list[Stage]) -> list[Stage]:
    """Return shard stages that drop the sorted documents which a `$group` with `$first` ignores."""
    group = rest[0] if rest else None
    if type(group) is not GroupStage or sort.sorter.needs_meta:
        return []
    is_first = [
        each.ranking == Ranking(None, 1, last=False) for each in group.accumulators.values()
    ]
    if not all(is_first) or not all(map(cannot_fail, group.key.expressions)):
        return []
    if not pipeline.context.expressions.uses("firstOfGroups"):
        return []
    names = needed_fields([sort, group])
    kept = "$$ROOT" if names is None else {name: f"${name}" for name in names}
    first = make_group({"_id": group.key.spec, "first": {"$first": kept}}, pipeline.context)
    return [first, *PROJECTIONS["$replaceWith"]("$first", pipeline.context), SortStage(sort.sorter)]


def _needs_scores(pipeline: Pipeline) -> bool:
    """Return whether the pipeline reads text scores, which only the shards can compute."""
    return (
        pipeline.match is not None
        and pipeline.match.is_text
        and pipeline.dependencies.reads_text_score
    )


def _plain_split(
    pipeline: Pipeline, shard: Sequence[Stage], merge: Sequence[Stage], sort: SortStage | None
) -> SplitPipeline:
    """Split a pipeline such that the shards send only the fields that the router reads."""
    if pipeline.source_stage is None:
        shard = [*shard, *projection_for([sort, *merge] if sort else merge, pipeline.context)]
    split = _make_split(pipeline, shard, merge, sort.sorter if sort else None)
    return replace(split, is_plain=True)


def _make_split(
    pipeline: Pipeline, shard: Sequence[Stage], merge: Sequence[Stage], sort: Sorter | None
) -> SplitPipeline:
    sbe.revert(merge)
    return SplitPipeline(tuple(shard), pipeline.part(merge), sort)


async def merge_streams(
    streams: Sequence[AsyncIterator[Batch]], sort: Sorter | None, env: Env
) -> AsyncIterator[Batch]:
    """Merge sorted streams, or concatenate them if `sort` is None.

    Ties go to the earlier stream. All streams are closed at the end.
    """
    try:
        if sort is None:
            for stream in streams:
                async for batch in stream:
                    yield batch
        else:
            async for batch in _merge_sorted(streams, sort, env):
                yield batch
    finally:
        for stream in streams:
            await close(stream)


async def _merge_sorted(
    streams: Sequence[AsyncIterator[Batch]], sort: Sorter, env: Env
) -> AsyncIterator[Batch]:
    """Sort the next documents of all streams, and pass on those that no later one can precede."""
    pending: list[Batch] = [[] for _ in streams]
    while True:
        for at, stream in enumerate(streams):
            pending[at] = pending[at] or await anext(stream, [])
        windows = [batch[:_MERGED_BATCH] for batch in pending]
        documents = list(chain.from_iterable(windows))
        if not documents:
            return
        order, ends = sort.order(documents, env), list(accumulate(map(len, windows)))
        count = 1 + min(order.index(end - 1) for end in set(ends) - {0})
        yield list(map(documents.__getitem__, order[:count]))
        left = sorted(order[count:])
        for at, (start, end) in enumerate(pairwise([0, *ends])):
            kept = left[bisect_left(left, start) : bisect_left(left, end)]
            pending[at] = [*map(documents.__getitem__, kept), *pending[at][end - start :]]
