"""Planning of a group scan for a `$group` that needs only the ends of each group."""

from __future__ import annotations

from msgspec.structs import replace

from psdb_base.documents.paths import array_index
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.filters import tree
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.pipeline import Pipeline
from psdb_shardsvr.planning import Plan, Query, nodes, plan_query
from psdb_shardsvr.planning.group_scan import GroupEnds, GroupScan
from psdb_shardsvr.planning.indexes import ready_indexes, same_collation
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending
from psdb_store.records.states import State


@pausable
def with_group_scan(pipeline: Pipeline, plan: Plan) -> Plan:
    """Make a plan that provides the leading `$sort` skip what the next `$group` does not need."""
    leading = pipeline.leading()
    needs = _needs_of(pipeline, leading.after_sort)
    if needs is None or needs[1] is not None or leading.limit is not None:
        return plan
    scan = _group_scan(plan, needs[0])
    return plan if scan is None else Plan(plan.query, scan)


@pausable
def plan_unsorted_group(pipeline: Pipeline, query: Query) -> Plan | None:
    """Plan a group scan for a `$group` without a `$sort`, if an index answers the whole filter.

    `$top` and `$bottom` bring their own order. For `$first` and `$last`, any order is valid.
    """
    needs = _needs_of(pipeline, pipeline.leading().after_match)
    if needs is None or query.filter.text is not None:
        return None
    for index in ready_indexes(query.collection):
        if not same_collation(index.collation, query.collation):
            continue
        if (spec := _sort_of(index, *needs)) is None:
            continue
        sort = compile_sort(spec, pipeline.context.expressions)
        plan = plan_query(replace(query, sort=sort, projection=None))
        scan = _group_scan(plan, needs[0])
        if scan is not None and (scan.filter is None or type(scan.filter) is tree.Guard):
            return Plan(plan.query, scan)
    return None


def may_order_groups(state: State, pipeline: Pipeline) -> bool:
    """Return whether `plan_unsorted_group` may choose the order of a pipeline's input."""
    needs = _needs_of(pipeline, pipeline.leading().after_match)
    return needs is not None and any(_sort_of(index, *needs) for index in state.indexes.values())


def _needs_of(pipeline: Pipeline, at: int) -> tuple[GroupEnds, Sorter | None] | None:
    """Return what a `$group` at a position needs of each group, and in which order of its own."""
    stage = pipeline.stages[at] if at < len(pipeline.stages) else None
    if type(stage) is not GroupStage or stage.merging:
        return None
    parts = [part for part in stage.key.expressions if not part.is_constant]
    paths = tuple(part.path for part in parts if part.path is not None)
    if len(paths) < len(parts) or any(map(_may_be_positional, paths)):
        return None
    if len(paths) == 1 < len(stage.key.expressions):
        return None  # beside a constant, null and a missing field are different keys
    counts, sorters = {False: 0, True: 0}, {}
    for accumulator in paced(stage.accumulators.values()):
        if (ranking := accumulator.ranking) is None:
            return None
        counts[ranking.last] = max(counts[ranking.last], ranking.n)
        sorters[ranking.sorter and repr(ranking.sorter.spec)] = ranking.sorter
    if len(sorters) > 1:
        return None
    # The first document also provides the `_id`, whose number type or case may vary in a group.
    return GroupEnds(paths, max(counts[False], 1), counts[True]), next(iter(sorters.values()), None)


def _may_be_positional(path: str) -> bool:
    return any(array_index(part) is not None for part in path.split("."))


def _sort_of(index: Index, ends: GroupEnds, within: Sorter | None) -> dict[str, int] | None:
    """Return a sort by the group key and then by `within` that an index may provide."""
    own = [] if within is None else [part for part in within.parts if part.path not in ends.paths]
    wanted = {*ends.paths, *(part.path for part in own)}
    if not wanted or not wanted <= index.key_pattern.keys() or any(map(_may_be_positional, wanted)):
        return None
    if index.kind != "btree" or index.multikey or (index.unique and wanted == {*ends.paths}):
        return None
    signs = {path: -1 if is_descending(value) else 1 for path, value in index.key_pattern.items()}
    direction = own[0].direction * signs[own[0].path] if own else 1
    by_group = {path: direction * sign for path, sign in signs.items() if path in ends.paths}
    return by_group | {part.path: part.direction for part in own}


def _group_scan(plan: Plan, ends: GroupEnds) -> GroupScan | None:
    """Return the group scan that is equivalent to a plan, if that is one index scan in order."""
    node = plan.winner
    if type(plan) is not Plan or not plan.sorted_by_index:
        return None
    if isinstance(node, nodes.Project):
        node = node.child
    if not isinstance(node, nodes.Covered | nodes.Fetch):
        return None
    scan = node.child
    if not isinstance(scan, nodes.IndexScan) or not scan.pattern.keys() >= set(ends.paths):
        return None
    if (
        scan.index.kind != "btree"
        or scan.index.multikey
        or scan.index is plan.query.collection.id_index
    ):
        return None
    if not same_collation(scan.index.collation, plan.query.collation):
        return None  # it may provide an order of numbers, but its equal keys are not one group
    if isinstance(node, nodes.Covered) or not node.checked:
        return GroupScan(scan, None, ends)
    return GroupScan(scan, node.unanswered or plan.query.filter.tree, ends)
