"""Rule-based pipeline optimizer: rewrites pairs of adjacent stages until no rule applies.

A rule takes two adjacent stages and returns their replacement, or None. The optimized pipeline
returns the same documents in the same order, and no stage observes a value that an earlier stage
removed; views depend on that.

Only errors and the order of ties in a sort may differ. A condition that can fail may need another
to protect it, as `{t: "number"}` protects a `$toInt`. It may also protect a stage, as a test of
`$size` protects a division. The optimizer does not decide which: such a condition moves only with
its whole `$match`. Otherwise it stays, and a copy that raises no error runs ahead of every stage
that it is independent of; see `PrefilterStage`. The copy runs on every document, even if a cheaper
condition would have excluded most. It is therefore omitted where it can neither protect nor spare
anything, nor select an index.

`_RULES` lists the rules, and `psdb_query.switches` describes each.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId
from bson.timestamp import Timestamp

from psdb_base.documents.paths import PathSet, overlaps
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.core import cannot_fail
from psdb_query.context import SCRIPT, CompileContext
from psdb_query.expressions.core import compile_expression
from psdb_query.filters import tree
from psdb_query.filters.conditions import (
    can_fail,
    may_select_index,
    normal_form,
    only_chooses,
    required_conditions,
)
from psdb_query.filters.filter import Filter, compile_filter, walk
from psdb_query.numeric import fits_long
from psdb_query.projection import compile_add_fields, compile_project
from psdb_query.projections.tree import Compute
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.joins.union_with import UnionWithStage
from psdb_query.stages.model import InputPaths, Stage, StageContext
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.series.set_window_fields import SetWindowFieldsStage
from psdb_query.stages.shard_fields import projection_for
from psdb_query.stages.sort import SortStage
from psdb_query.stages.streaming.match import (
    FilterStage,
    MatchStage,
    PrefilterStage,
    conjunction,
    conjuncts,
    make_match,
)
from psdb_query.stages.streaming.projection import ProjectionStage, ReplaceRootStage
from psdb_query.stages.streaming.slicing import LimitStage, SampleStage, SkipStage
from psdb_query.stages.streaming.unwind import UnwindStage
from psdb_query.stages.table import STAGES

type Rule = Callable[[Any, Any, StageContext], "list[Stage] | None"]

_ROUNDS_PER_STAGE: Final = 64


def optimize(stages: list[Stage], context: StageContext) -> list[Stage]:
    """Return an equivalent list of stages that runs faster."""
    result = _apply_rules([stage for stage in stages if not _is_trivial(stage)], context)
    if moved := _sort_before_joins(result, context):
        result = _apply_rules(moved, context)
    result = _add_prefilters(_drop_tie_breaker(result, context), context)
    _note_stored_order(result, context)
    return _mark_limited_joins(_prune_fields(result, context))


def _apply_rules(stages: list[Stage], context: StageContext) -> list[Stage]:
    result, at = list(stages), 0
    budget = _ROUNDS_PER_STAGE * (len(result) + 1) ** 2
    while at + 1 < len(result) and budget:
        budget -= 1
        replaced = _rewrite(result[at], result[at + 1], context)
        if replaced is None:
            at += 1
        else:
            result[at : at + 2] = replaced
            at = max(0, at - 1)
    return result


def _mark_limited_joins(stages: list[Stage]) -> list[Stage]:
    """Mark each `$lookup` that a later `$limit` may stop before the end of its input."""
    result, is_limited = list(stages), False
    for at, stage in reversed(list(enumerate(stages))):
        if isinstance(stage, (LimitStage, GroupStage, SortStage)):
            is_limited = isinstance(stage, LimitStage)
        elif is_limited and isinstance(stage, LookupStage):
            result[at] = stage.limited()
    return result


def _prune_fields(stages: list[Stage], context: StageContext) -> list[Stage]:
    """Restrict each `$unwind` and `$lookup` to the top-level fields that later stages read.

    Pruning changes the field order, so it is applied only if a `$group` consumes the documents.
    """
    result = list(stages)
    for at, stage in enumerate(stages):
        if not isinstance(stage, (LookupStage, UnwindStage)):
            continue
        end = next((later for later in stages[at + 1 :] if later.reads_exhaustive), None)
        if isinstance(end, GroupStage):
            paths = needed_paths(stages[at + 1 :])
            if paths is not None and context.expressions.uses("pruneFields"):
                roots = sorted({path.partition(".")[0] for path in paths})
                result[at] = stage.with_needed(tuple(roots))
    return result


def _is_trivial(stage: Stage) -> bool:
    return isinstance(stage, MatchStage) and stage.filter.is_trivial


def _rewrite(first: Stage, second: Stage, context: StageContext) -> list[Stage] | None:
    for name, kinds, rule in _RULES:
        if isinstance(first, kinds[0]) and isinstance(second, kinds[1]):
            replaced = rule(first, second, context)
            if replaced is not None and context.expressions.uses(name):
                return replaced
    return None


# Predicate pushdown


def _merge_matches(
    first: MatchStage, second: MatchStage, context: StageContext
) -> list[Stage] | None:
    return [make_match({"$and": [first.spec, second.spec]}, context)]


def _push_match_down(first: Stage, match: MatchStage, context: StageContext) -> list[Stage] | None:
    """Move the conjuncts that `first` does not affect ahead of it."""
    if not _allows_pushdown(first):
        return None
    inputs, filters = InputPaths(first.modified()), _compiled_conjuncts(match, context)
    rewritten = [_rewrite_for_input(first, inputs, each, context) for each in paced(filters, 50)]
    # As in MongoDB, a whole `$match` passes `$unwind`, and can fail on the documents that it drops.
    # MongoDB moves nothing past a new root, so an earlier `$unwind` protects what follows that.
    is_whole = all(rewritten) and not isinstance(first, ReplaceRootStage)
    moved: list[Document] = []
    remaining: list[Document] = []
    for conjunct, earlier in zip(paced(filters, 50), rewritten, strict=True):
        if earlier and (is_whole or not can_fail(conjunct.tree)):
            moved.append(earlier)
        elif "$expr" in conjunct.spec:
            before, after = _split_expression(first, inputs, conjunct, context)
            moved += before
            remaining.append(after if before else conjunct.spec)
        else:
            remaining.append(conjunct.spec)
    if not moved:
        return None
    remainder = [make_match(conjunction(remaining), context)] if remaining else []
    return [make_match(conjunction(moved), context), first, *remainder]


def _split_expression(
    stage: Stage, inputs: InputPaths, whole: Filter, context: StageContext
) -> tuple[list[Document], Document]:
    """Return the conjuncts of an `$expr` that can precede a stage, and a filter of the others."""
    moved: list[Document] = []
    remaining: list[Any] = []
    for part in paced(_operands(whole, context), 50):
        earlier = None if can_fail(part.tree) else _rewrite_for_input(stage, inputs, part, context)
        if earlier:
            moved.append(earlier)
        else:
            remaining.append(part.spec["$expr"])
    return moved, {"$expr": {"$and": remaining}}


def _compiled_conjuncts(stage: FilterStage, context: StageContext) -> list[Filter]:
    return [compile_filter(each, context.expressions) for each in paced(conjuncts(stage.spec), 50)]


def _operands(conjunct: Filter, context: StageContext) -> list[Filter]:
    """Split an `$expr` at its `$and`, in the order of evaluation."""
    if "$expr" not in conjunct.spec:
        return [conjunct]
    parts = paced(required_conditions(conjunct.tree), 50)
    return [compile_filter({"$expr": each.node.spec}, context.expressions) for each in parts]


def _allows_pushdown(stage: Stage) -> bool:
    if isinstance(stage, SortStage):
        return stage.limit is None and not stage.sorter.needs_meta
    if isinstance(stage, ReplaceRootStage):  # a filter must not hide its errors
        return bool(stage.modified().renames)
    return STAGES[stage.name].passes_filters


def _rewrite_for_input(
    stage: Stage, inputs: InputPaths, filter_: Filter, context: StageContext
) -> Document | None:
    """Rewrite a conjunct for evaluation before the stage, or return None if it depends on it."""
    nodes = list(walk(filter_.tree))
    if not _is_movable(filter_) or "" in filter_.paths:
        return None
    if isinstance(stage, GroupStage):
        if stage.partial or stage.merging or not _is_constant_per_group(nodes, context):
            return None
    elif isinstance(stage, SetWindowFieldsStage):
        if not _reads_only_partition_key(stage, filter_.paths) or not _is_constant_per_group(
            nodes, context
        ):
            return None
    renames: dict[str, str] = {}
    for path in paced(filter_.paths, 5):
        old = inputs.source_of(path)
        if old is None:
            return None
        if old != path:
            renames[path] = old
    return _renamed(filter_.spec, renames, context) if renames else filter_.spec


def _is_movable(filter_: Filter) -> bool:
    """Return whether a filter is deterministic and can be evaluated anywhere in a pipeline."""
    if filter_.dependencies.is_volatile:
        return False
    return not any(isinstance(node, _IMMOVABLE) for node in walk(filter_.tree))


_IMMOVABLE: Final = (tree.Guard, tree.JsonSchema, tree.Near, tree.Text)
_GROUP_SAFE: Final = (tree.And, tree.Compare, tree.In, tree.Nor, tree.Not, tree.Or)


def _is_constant_per_group(nodes: list[tree.Node], context: StageContext) -> bool:
    """Return whether a filter has the same result for all documents of a group.

    A group combines missing with null, and equal numbers of different types. Comparisons with
    scalars treat these alike; `$exists` and `$type` do not.
    """
    for node in nodes:
        if not isinstance(node, _GROUP_SAFE):
            return False
        values = [node.value] if isinstance(node, tree.Compare) else []
        if isinstance(node, tree.In):
            if node.regexes and context.expressions.collation is not None:
                return False
            values = list(node.values)
        if not all(type(value) in _SCALAR_TYPES for value in values):
            return False
    return True


_SCALAR_TYPES: Final = frozenset(
    (bool, float, int, str, type(None), DatetimeMS, Decimal128, Int64, ObjectId, Timestamp)
)


def _reads_only_partition_key(stage: SetWindowFieldsStage, paths: frozenset[str]) -> bool:
    partition = stage.partition_by
    return (
        partition is not None
        and partition.path is not None
        and "." not in partition.path
        and paths == frozenset((partition.path,))
    )


def _renamed(spec: Document, renames: Mapping[str, str], context: StageContext) -> Document | None:
    """Rename the paths of a filter. Return None if that is impossible, as when two collide."""
    result: Document = {}
    for name, value in spec.items():
        if type(name) is RepeatedName:
            return None
        if name in ("$and", "$nor", "$or"):
            parts = [_renamed(part, renames, context) for part in value]
            if any(part is None for part in parts):
                return None
            result[name] = parts
        elif name == "$expr":
            node = tree.ExprNode(value, compile_expression(value, context.expressions))
            result[name] = normal_form(node).renamed(renames)
            if result[name] is MISSING:
                return None
        elif name.startswith("$"):
            return None
        else:
            result[renames.get(name, name)] = value
    return result if len(result) == len(spec) else None


def _match_into_union(
    union: UnionWithStage, match: MatchStage, context: StageContext
) -> list[Stage] | None:
    """Apply the filter to both inputs of a `$unionWith`."""
    if not _is_movable(match.filter):
        return None
    # A statement cache takes a `$match` that keeps its filter for the only user of its constants.
    return [make_match(dict(match.spec), context), _filtered_union(union, match, context)]


def _filtered_union(union: UnionWithStage, last: FilterStage, context: StageContext) -> Stage:
    pipeline = context.compile(
        [*union.pipeline.spec, last.serialize()],
        context.expressions,
        database=union.database,
        collection=union.collection,
        place="$unionWith",
        depth=context.depth + 1,
    )
    spec: Document = {"coll": union.collection} if union.collection else {}
    spec["pipeline"] = list(pipeline.spec)
    return UnionWithStage(spec, union.database, union.collection, pipeline)


# Prefilters


def _add_prefilters(stages: list[Stage], context: StageContext) -> list[Stage]:
    """Copy each condition that can fail ahead of all the stages that do not affect it."""
    # A shard optimizes a router's stages again, so equal copies are merged, by their BSON.
    ahead: dict[int, dict[bytes, Document]] = defaultdict(dict)
    inside: dict[int, list[Document]] = defaultdict(list)
    for end, stage in enumerate(stages):
        for forms in _copies(stages, end, context) if end or stage.is_redundant else ():
            if (start := min(forms)) < end or stage.is_redundant:
                ahead[start][bson_codec.encode(forms[start])] = forms[start]
            for at, spec in forms.items():
                if isinstance(stages[at], UnionWithStage):
                    inside[at].append(spec)
    if not ahead or not context.expressions.uses("prefilterJoins"):
        return stages
    result: list[Stage] = []
    for at, stage in enumerate(stages):
        if at in ahead:
            result.append(_prefilter([*ahead[at].values()], context))
        if isinstance(stage, UnionWithStage) and at in inside:
            result.append(_filtered_union(stage, _prefilter(inside[at], context), context))
        elif not stage.is_redundant:
            result.append(stage)
    return result


def _prefilter(conditions: list[Document], context: StageContext) -> PrefilterStage:
    return PrefilterStage(compile_filter(conjunction(conditions), context.expressions))


def _copies(stages: list[Stage], end: int, context: StageContext) -> Iterator[dict[int, Document]]:
    """Yield the `_earlier_forms` of each condition of a stage that can fail."""
    if not isinstance(stage := stages[end], FilterStage) or not can_fail(stage.filter.tree):
        return
    last_hazard = 0  # a copy that starts earlier protects a preceding condition of this stage
    for conjunct in paced(_compiled_conjuncts(stage, context), 50):
        if conjunct.dependencies.metadata or not (stage.is_redundant or can_fail(conjunct.tree)):
            continue
        latest = 0
        for operand in _operands(conjunct, context):
            # A slow operand of `$and` stays behind the earlier ones, which may spare it long work.
            start = latest if SCRIPT in operand.dependencies.names else 0
            forms = _earlier_forms(stages, range(start, end), operand, context)
            first = min(forms)
            is_harmless = first >= last_hazard and all(map(_is_cheap_and_safe, stages[first:end]))
            if stage.is_redundant or not is_harmless or may_select_index(operand.tree):
                yield forms
            latest = max(latest, first)
            if can_fail(operand.tree):
                last_hazard = max(last_hazard, first)


def _is_cheap_and_safe(stage: Stage) -> bool:
    """Return whether a stage does little with each document, and cannot fail on any."""
    if isinstance(stage, FilterStage):
        return not (stage.filter.is_costly or can_fail(stage.filter.tree))
    if not isinstance(stage, ProjectionStage):
        return False
    leaves = [leaf for _, leaf in paced(stage.projection.leaves) if isinstance(leaf, Compute)]
    return all(only_chooses(leaf.expression) for leaf in paced(leaves))


def _earlier_forms(
    stages: list[Stage], span: range, condition: Filter, context: StageContext
) -> dict[int, Document]:
    """Return the positions at which a condition that follows a span can run, and its form there."""
    forms = {span.stop: condition.spec}
    for at in paced(span[::-1], 50) if _is_movable(condition) else ():
        if isinstance(stage := stages[at], FilterStage):
            continue
        if not isinstance(stage, UnionWithStage):
            spec = _rewrite_for_input(stage, InputPaths(stage.modified()), condition, context)
            if spec is None or not _allows_pushdown(stage):
                break
            if spec is not condition.spec:
                condition = compile_filter(spec, context.expressions)
        forms[at] = condition.spec
    return forms


# Joins


def _unwind_in_lookup(
    lookup: LookupStage, unwind: UnwindStage, _context: StageContext
) -> list[Stage] | None:
    if lookup.unwind is not None or unwind.path != lookup.as_path:
        return None
    index = unwind.index
    if index is not None and overlaps(index, (lookup.as_path,)):
        return None
    return [lookup.with_unwind(unwind)]


# $sort, $skip and $limit


def _drop_first_sort(
    first: SortStage, second: SortStage, _context: StageContext
) -> list[Stage] | None:
    """As in MongoDB, the first sort breaks no ties, unless `_push_top_k_down` made the pair."""
    return [second] if first.limit is None and second.limit is None else None


def _limit_in_sort(
    sort: SortStage, limit: LimitStage, _context: StageContext
) -> list[Stage] | None:
    return None if sort.implied else [sort.with_limit(limit.count)]


def _push_top_k_down(first: Stage, sort: SortStage, _context: StageContext) -> list[Stage] | None:
    if sort.limit is None or sort.sorter.needs_meta or not _only_adds_fields(first):
        return None
    inputs = InputPaths(first.modified())
    is_independent = all(inputs.source_of(path) == path for path in sort.sorter.spec)
    return [sort, first] if is_independent else None


def _only_adds_fields(stage: Stage) -> bool:
    """A sort ahead of a stage that removes fields would have to hold them."""
    if isinstance(stage, ProjectionStage) and (
        stage.projection.kind != "addition"
        or any(_is_removal(leaf) for _, leaf in paced(stage.projection.leaves))
    ):
        return False
    return _may_skip_documents(stage)


def _is_removal(leaf: object) -> bool:
    return (
        isinstance(leaf, Compute)
        and leaf.expression.is_constant
        and leaf.expression.value is MISSING
    )


def _may_skip_documents(stage: Stage) -> bool:
    """MongoDB moves a sort only past joins, so no error of a projection may be skipped."""
    if not isinstance(stage, ProjectionStage):
        return stage.one_to_one and STAGES[stage.name].passes_filters
    return all(
        cannot_fail(leaf.expression) if isinstance(leaf, Compute) else "." not in path
        for path, leaf in paced(stage.projection.leaves)
    )


def _sort_before_joins(stages: list[Stage], context: StageContext) -> list[Stage] | None:
    """Move a top-k sort ahead of the projections that separate it from a join, and of that join."""
    joins: list[int] = []
    for end, stage in enumerate(stages):
        if isinstance(stage, SortStage):
            for start in paced(joins, 50):
                passed = stages[start:end]
                order = _order_of_input(passed, stage, context.expressions)
                narrowing = _narrowing(passed, stages[start:], context) if order else None
                if order and narrowing is not None and context.expressions.uses("moveTopK"):
                    page = [*narrowing, SortStage(order, stage.limit)]
                    return [*stages[:start], *page, *passed, *stages[end + 1 :]]
        if not stage.one_to_one:
            joins = []
        elif stage.foreign:
            joins.append(end)
    return None


def _narrowing(passed: list[Stage], rest: list[Stage], context: StageContext) -> list[Stage] | None:
    """Return a projection, if any, without the top-level fields that some stages remove unread.

    Return None if the `rest` of the pipeline sets one again, because it then keeps its position.
    """
    used: set[str] = set()
    removed: set[str] = set()
    replaced: set[str] = set()
    for stage in passed:
        used.update(path.partition(".")[0] for path in paced(stage.reads))
        if "" in used:
            return None
        if stage.reads_exhaustive:
            return _projection((used - replaced) | {"_id"}, 1, context)
        if isinstance(stage, ProjectionStage):
            unread = {path for path, _ in paced(stage.projection.leaves)} - used
            replaced |= unread
            removed |= unread - _assigned(stage)
    if any(path.partition(".")[0] in removed for stage in rest for path in paced(_assigned(stage))):
        return None
    return _projection(removed, 0, context) if removed else []


def _assigned(stage: Stage) -> set[str]:
    if not isinstance(stage, ProjectionStage):
        return set(stage.modified().paths)
    leaves = paced(stage.projection.leaves)
    return {path for path, leaf in leaves if isinstance(leaf, Compute) and not _is_removal(leaf)}


def _projection(names: set[str], flag: int, context: StageContext) -> list[Stage] | None:
    if any(name.startswith("$") or "." in name for name in paced(names)):
        return None
    spec = dict.fromkeys(paced_sorted(list(names)), flag)
    return [ProjectionStage("$project", spec, compile_project(spec, context.expressions))]


def _note_stored_order(stages: list[Stage], context: StageContext) -> None:
    """Set `SortStage.stored_order` of a top-k sort that had to stay behind some stages."""
    start = int(bool(stages) and isinstance(stages[0], MatchStage))
    at = next((at for at in range(start, len(stages)) if not stages[at].one_to_one), start)
    if at > start and isinstance(sort := stages[at], SortStage):
        sort.stored_order = _order_of_input(stages[start:at], sort, context.expressions)


def _order_of_input(
    stages: Sequence[Stage], sort: SortStage, context: CompileContext
) -> Sorter | None:
    """Return the order of the stages' input that equals a top-k sort of their output, if any."""
    if sort.limit is None or sort.sorter.needs_meta or not all(map(_may_skip_documents, stages)):
        return None
    paths = written = list(sort.sorter.spec)
    for stage in reversed(stages):
        paths = list(filter(None, map(InputPaths(stage.modified()).source_of, paths)))
    if paths == written:
        return sort.sorter
    if len(set(paths)) < len(written):
        return None
    if len(paths) > 1 and any("." in path for path in written):
        return None  # paths through one array sort differently from paths through its copies
    if ["_id"] in (paths, written):
        return None  # a sort on `_id` alone compares an array as one value
    return compile_sort(dict(zip(paths, sort.sorter.spec.values(), strict=True)), context)


def _drop_tie_breaker(stages: list[Stage], context: StageContext) -> list[Stage]:
    """Drop a sort of stored documents before a sort on `_id`, which leaves it no ties to break."""
    at = int(bool(stages) and isinstance(stages[0], MatchStage))
    match stages[at : at + 2]:
        case [SortStage(limit=None), SortStage(sorter=sorter)] if "_id" in sorter.paths:
            is_stored = context.place in ("internal", "top") and sorter.collation is None
            if is_stored and context.expressions.uses("dropSort"):
                return stages[:at] + stages[at + 1 :]
    return stages


def _limit_before_skip(
    skip: SkipStage, limit: LimitStage, _context: StageContext
) -> list[Stage] | None:
    total = skip.count + limit.count
    return [LimitStage(total), skip] if fits_long(total) else None


def _merge_limits(
    first: LimitStage, second: LimitStage, _context: StageContext
) -> list[Stage] | None:
    return [first if first.count <= second.count else second]


def _merge_skips(first: SkipStage, second: SkipStage, _context: StageContext) -> list[Stage] | None:
    total = first.count + second.count
    return [SkipStage(total)] if fits_long(total) else None


def _push_slice_down(first: Stage, second: Stage, _context: StageContext) -> list[Stage] | None:
    return [second, first] if first.one_to_one else None


def _push_sample_down(
    first: Stage, sample: SampleStage, context: StageContext
) -> list[Stage] | None:
    """As in MongoDB, what `first` builds then does not count toward the sample's memory.

    The fields that it drops are still dropped first, or the shards would send them to the router.
    """
    if sample.partial or sample.merging or not first.one_to_one:
        return None
    if isinstance(first, ProjectionStage | ReplaceRootStage) and not first.builds_values:
        return None
    return [*projection_for([first], context), sample, first]


# $addFields


def _merge_additions(
    first: ProjectionStage, second: ProjectionStage, context: StageContext
) -> list[Stage] | None:
    if not first.projection.kind == second.projection.kind == "addition":
        return None
    changed = PathSet(first.modified().paths)
    if "" in second.reads or any(map(changed.overlapping, paced(second.reads))):
        return None
    roots = [{path.partition(".")[0] for path in paced(stage.spec)} for stage in (first, second)]
    if roots[0] & roots[1]:
        return None
    spec = {**first.spec, **second.spec}
    try:
        projection = compile_add_fields(spec, context.expressions, first.name)
    except MongoError:
        return None
    return [ProjectionStage(first.name, spec, projection)]


_RULES: Final[tuple[tuple[str, tuple[Any, Any], Rule], ...]] = (
    ("mergeMatches", (MatchStage, MatchStage), _merge_matches),
    ("matchIntoUnion", (UnionWithStage, MatchStage), _match_into_union),
    ("moveMatch", (Stage, MatchStage), _push_match_down),
    ("unwindInLookup", (LookupStage, UnwindStage), _unwind_in_lookup),
    ("dropSort", (SortStage, SortStage), _drop_first_sort),
    ("limitInSort", (SortStage, LimitStage), _limit_in_sort),
    ("moveTopK", (Stage, SortStage), _push_top_k_down),
    ("limitBeforeSkip", (SkipStage, LimitStage), _limit_before_skip),
    ("mergeLimits", (LimitStage, LimitStage), _merge_limits),
    ("mergeSkips", (SkipStage, SkipStage), _merge_skips),
    ("moveSlice", (Stage, (LimitStage, SkipStage)), _push_slice_down),
    ("moveSlice", (Stage, SampleStage), _push_sample_down),
    ("mergeAdditions", (ProjectionStage, ProjectionStage), _merge_additions),
)
"""The name, the stage classes and the function of each rule, in the order of their trial."""
