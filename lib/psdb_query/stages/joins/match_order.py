"""The order of a join's matches, which must not change when a full read replaces its queries.

A query returns its matches in the order of its index, and programs rely on that: with the index
`{user: 1, at: -1}`, the `$first` match is the newest. A full read restores that order by sorting
its result. If a projection removes or changes a field of the index, the read sorts the stored
documents instead, and applies its stages afterward. Neither works for other such stages, or if the
read itself follows another index. The join then continues with queries, unless its sub-pipeline
determines the order itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from psdb_base.documents.values import Document
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.filters import tree
from psdb_query.filters.filter import conjuncts
from psdb_query.sorting import compile_sort
from psdb_query.stages.grouping.group import ignores_order
from psdb_query.stages.joins.views import ExpandedView
from psdb_query.stages.model import InputPaths, Stage
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch, ForeignSource
from psdb_query.stages.sort import SortStage
from psdb_query.stages.streaming.match import FilterStage
from psdb_query.stages.streaming.projection import ProjectionStage


class MatchOrder(NamedTuple):
    """How to arrange the result of a full read.

    Attributes:
        sort: The specification of its sort, or nothing.
        direction: Whether the matches of several values ascend (1) or descend (-1) by value, or
            keep the order of the result (0).
        keeps_ties: Whether documents that tie in `sort` arrive in the order of the queries.
        precedes_stages: Whether `sort` applies to the stored documents instead of the result.
    """

    sort: Document
    direction: int = 0
    keeps_ties: bool = True
    precedes_stages: bool = False

    def arranged(self, found: Batch, context: CompileContext, env: Env) -> Batch | None:
        """Return the documents in this order, or None if it does not determine theirs."""
        if not self.sort:
            return found
        sorter = compile_sort(self.sort, context)
        keys = [sorter.key(document, env) for document in paced(found, 4)]
        if not self.keeps_ties and len(set(paced(keys))) < len(keys):
            return None
        return [found[at] for at in paced(paced_sorted(range(len(keys)), keys.__getitem__))]


async def order_of_queries(
    foreign: ForeignSource, path: str, read: Pipeline, reader: Pipeline, *, is_equality: bool
) -> MatchOrder | None:
    """Return the order of the queries on an indexed path, or None if a full read cannot have it.

    `read` has the stages of the full read, including those of a view. `reader` gets its result.
    """
    # The values of a group can depend on the order of its input, which no later stage undoes.
    combines = any(stage.name in ("$group", "$setWindowFields") for stage in read.stages)
    if ignores_order(read.stages if combines else reader.stages):
        return MatchOrder({})
    if isinstance(foreign, ExpandedView):
        path = foreign.stored_path(path) or path
        foreign = foreign.stored
    index = await foreign.index_order(path)
    # The matches of one value are ordered only by the later fields of the index.
    order = MatchOrder(dict([*index.items()][is_equality:]), index.get(path, 0))
    if not index:
        return MatchOrder({})
    kept = _order_of_output(order, read.stages)
    if kept is None and foreign.survives_errors and _only_filters_and_projects(read):
        kept = order._replace(precedes_stages=True)
    if kept is not None and not await _may_follow_other_index(foreign, read, index):
        return kept
    first = next((stage for stage in reader.stages if stage.name != "$match"), None)
    if combines or not isinstance(first, SortStage) or first.sorter.needs_meta:
        return None
    return MatchOrder(first.sorter.spec, keeps_ties=False)


def _only_filters_and_projects(read: Pipeline) -> bool:
    is_simple = all(isinstance(stage, FilterStage | ProjectionStage) for stage in read.stages)
    return is_simple and not (read.dependencies.calls_scripts or read.dependencies.metadata)


async def _may_follow_other_index(stored: ForeignSource, read: Pipeline, index: Document) -> bool:
    """Return whether the filter of a read may select documents that tie in another order."""
    filters = [stage.filter for stage in (read.match, read.prefilter) if stage is not None]
    nodes = [node for each in filters for node in conjuncts(each.tree)]
    fixed = {node.path for node in nodes if type(node) is tree.Compare and node.op == "$eq"}
    for path in sorted({path for each in filters for path in each.paths}):
        if (await stored.index_order(path)).keys() - fixed - index.keys():
            return True
    return False


def _order_of_output(order: MatchOrder, stages: Sequence[Stage]) -> MatchOrder | None:
    sort, direction = order.sort, order.direction
    for stage in stages:
        if isinstance(stage, SortStage):
            own, direction = stage.sorter.spec, 0
            ties = {path: way for path, way in sort.items() if path not in own}
            sort = own | ties if ties else {}
            continue
        modified = stage.modified()
        inputs, new_names = InputPaths(modified), {v: k for k, v in modified.renames.items()}
        paths = [path if inputs.source_of(path) == path else new_names.get(path) for path in sort]
        if None in paths:
            return None
        sort = dict(zip(filter(None, paths), sort.values(), strict=True))
    return MatchOrder(sort, direction)
