"""The access rules for a `$group` that needs only the keys or the ends of each group."""

from __future__ import annotations

from msgspec.structs import replace

from psdb_base.documents.paths import array_index
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.accumulators.core import Accumulator, Ranking
from psdb_query.filters import tree
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.grouping.group import GroupStage
from psdb_shardsvr.planning import Plan, nodes
from psdb_shardsvr.planning.broad_scans import without_broad
from psdb_shardsvr.planning.group_scan import GroupEnds, GroupScan
from psdb_shardsvr.planning.indexes import ready_indexes, same_collation
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending
from psdb_store.records.zone_map import ZoneMap


def may_read_keys(source: ReadSource, read: Read) -> bool:
    """Return whether a distinct scan or a group scan may choose the values or their order."""
    path = read.options.get("distinct")
    if path is None and (read.pipeline is None or read.sort is not None):
        return False
    indexes = source.state.indexes.values()
    if path is not None:
        return any(path in index.key_pattern for index in indexes)
    if (needs := needs_of(read)) is None:
        return False
    return bool(_distinct_path(source, read)) or any(_sort_of(index, *needs) for index in indexes)


@pausable
def plan_distinct_scan(source: ReadSource, read: Read) -> ReadPlan | None:
    """Plan a `$group` without accumulators like `distinct`. The planner may still scan."""
    path = _distinct_path(source, read)
    if path is None or (read.filter is not None and read.filter.is_scripted):
        return None
    access = source.plan(read, distinct=path, projection=read.projection)
    scan = access.winner
    while scan.children:
        scan = scan.children[0]
    is_complete = not isinstance(scan, nodes.DistinctScan) or _holds_all(scan.index, path)
    return ReadPlan(source, read, access, read.after_filter) if is_complete else None


def _distinct_path(source: ReadSource, read: Read) -> str | None:
    stage = _group_of(read)
    if stage is None or stage.accumulators or read.sort or read.context.collation is not None:
        return None
    if (path := stage.key.path) is None or "." in path:
        return None
    return path if any(_holds_all(each, path) for each in source.state.indexes.values()) else None


def _holds_all(index: Index, path: str) -> bool:
    """Return whether an index has exactly one key for each document's value."""
    return path in index.key_pattern and not (index.multikey or index.sparse or index.partial)


@pausable
def with_group_scan(plan: ReadPlan) -> ReadPlan | None:
    """Make a plan that provides the leading `$sort` skip what the next `$group` does not need."""
    needs = None if plan.read.sort is None else needs_of(plan.read)
    scan = None if needs is None or needs[1] is not None else _group_scan(plan.planned, needs[0])
    return None if scan is None else replace(plan, access=Plan(plan.planned.query, scan))


@pausable
def plan_unsorted_group(source: ReadSource, read: Read) -> ReadPlan | None:
    """Plan a group scan for a `$group` without a `$sort`, if an index answers the whole filter."""
    needs = needs_of(read) if read.sort is None else None
    if needs is None or (read.filter is not None and read.filter.text is not None):
        return None
    for index in ready_indexes(source.state.collection):
        spec = _sort_of(index, *needs)
        if spec is not None and same_collation(index.collation, read.context.collation):
            plan = source.plan(read, sort=compile_sort(spec, read.context))
            scan = _group_scan(plan, needs[0])
            if scan is not None and (scan.filter is None or type(scan.filter) is tree.Guard):
                if not without_broad(replace(plan.query, sort=None), [scan]):
                    return None
                return ReadPlan(source, read, Plan(plan.query, scan), read.after_filter)
    return None


def _group_of(read: Read) -> GroupStage | None:
    """Return the `$group` that receives all matches, if there is one."""
    stage = next(iter(read.stages), None)
    return stage if type(stage) is GroupStage and not (stage.merging or read.is_sliced) else None


@pausable
def needs_of(read: Read, zone_map: ZoneMap | None = None) -> tuple[GroupEnds, Sorter | None] | None:
    """Return what that `$group` needs of each group, and in which order of its own."""
    if (stage := _group_of(read)) is None:
        return None
    parts = [part for part in stage.key.expressions if not part.is_constant]
    paths = tuple(part.path for part in parts if part.path is not None)
    if len(paths) < len(parts) or any(map(may_be_positional, paths)):
        return None
    if len(paths) == 1 < len(stage.key.expressions):
        return None  # beside a constant, null and a missing field are different keys
    counts, sorters = {False: 0, True: 0}, {}
    for accumulator in paced(stage.accumulators.values()):
        if (ranking := accumulator.ranking or _by_time(accumulator, read, zone_map)) is None:
            return None
        counts[ranking.last] = max(counts[ranking.last], ranking.n)
        sorters[ranking.sorter and repr(ranking.sorter.spec)] = ranking.sorter
    if len(sorters) > 1:
        return None
    if read.sort is None and None in sorters:
        # MongoDB takes an unspecified order from an index only for one document by one field.
        if sum(counts.values()) > 1 or len(stage.key.expressions) > 1:
            return None
    # The first document also provides the `_id`, whose number type or case may vary in a group.
    return GroupEnds(paths, max(counts[False], 1), counts[True]), next(iter(sorters.values()), None)


@pausable
def _by_time(accumulator: Accumulator, read: Read, zone_map: ZoneMap | None) -> Ranking | None:
    """Return the ranking for `$min` or `$max` of the time, which for dates is that of a sort."""
    if zone_map is None or accumulator.name not in ("$max", "$min"):
        return None
    if [each.path for each in accumulator.operands] != [zone_map.field]:
        return None
    sort = compile_sort({zone_map.field: 1}, read.context)
    return Ranking(sort, 1, last=accumulator.name == "$max") if zone_map.has_only_dates else None


def may_be_positional(path: str) -> bool:
    return any(array_index(part) is not None for part in path.split("."))


def _sort_of(index: Index, ends: GroupEnds, within: Sorter | None) -> dict[str, int] | None:
    """Return a sort by the group key and then by `within` that an index may provide."""
    own = [] if within is None else [part for part in within.parts if part.path not in ends.paths]
    wanted = {*ends.paths, *(part.path for part in own)}
    if not wanted or not wanted <= index.key_pattern.keys() or any(map(may_be_positional, wanted)):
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
