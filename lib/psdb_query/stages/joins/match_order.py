"""The order of a join's matches, which must not change when a full read replaces its queries.

A query returns its matches in the order of its index, and programs rely on that: with the index
`{user: 1, at: -1}`, the `$first` match is the newest. Only the planner knows which of several
indexes that is, so the join predicts nothing. Its source reports the `ScanOrder` of the queries,
and that of the read. The read keeps its own plan, because a hint would make it examine more
documents, and a partial or sparse index would omit some. Its documents are arranged afterward:

| If | The join sorts |
|---|---|
| The read's stages keep the fields of the queries' index | The result, by those fields |
| The stages lose such a field, but the read follows the same index | Nothing |
| The stages lose such a field otherwise | The stored documents, and then applies the stages |
| The read follows an index with other fields | The same, with ties in the order of record ids |

Stages such as `$unwind` and `$group` cost more after a sort of documents than as a part of the
read. If the sub-pipeline begins with a sort that has no ties, that sort is used instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import itemgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.filters import tree
from psdb_query.filters.filter import conjuncts
from psdb_query.sorting import compile_sort
from psdb_query.stages.grouping.group import ignores_order
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.model import InputPaths, Run, Stage
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.scan_order import ScanOrder
from psdb_query.stages.sort import SortStage
from psdb_query.stages.streaming.match import FilterStage
from psdb_query.stages.streaming.projection import ProjectionStage

WITH_RECORD_ID: Final[Document] = {"$replaceWith": {"id": {"$meta": "recordId"}, "is": "$$ROOT"}}
"""The last stage of a read whose order `has_record_ids`."""


class MatchOrder(NamedTuple):
    """How to arrange the result of a full read.

    Attributes:
        sort: The specification of its sort, or nothing.
        collation: That of the sort. An index need not have the collation of its query.
        direction: Whether the matches of several values ascend (1) or descend (-1) by value, or
            keep the order of the result (0).
        keeps_ties: Whether the order of the documents that tie in `sort` can be restored.
        reverses_ties: Whether they arrive in the opposite order to that of the queries.
        precedes_stages: Whether `sort` applies to the stored documents instead of the result.
        has_record_ids: Whether those arrive with their record ids, which order the ties.
    """

    sort: Document
    collation: Collation | None = None
    direction: int = 0
    keeps_ties: bool = True
    reverses_ties: bool = False
    precedes_stages: bool = False
    has_record_ids: bool = False

    def arranged(self, found: Batch, context: CompileContext, env: Env) -> Batch | None:
        """Return the documents in this order, or None if it does not determine theirs."""
        if self.has_record_ids:
            if not all("id" in each for each in paced(found)):
                return None  # a shard of another engine has none
            found = [each["is"] for each in paced(paced_sorted(found, itemgetter("id")))]
        if self.reverses_ties:
            found = found[::-1]
        if not self.sort:
            return found
        sorter = compile_sort(self.sort, replace(context, collation=self.collation))
        keys = [sorter.key(document, env) for document in paced(found, 4)]
        if not self.keeps_ties and len(set(paced(keys))) < len(keys):
            return None
        return [found[at] for at in paced(paced_sorted(range(len(keys)), keys.__getitem__))]


class Reading(NamedTuple):
    """A pipeline on the stored documents, and the order in which its plan reads them."""

    pipeline: Pipeline
    scan: ScanOrder | None

    def _conditions(self) -> list[tree.Node]:
        filters = [each.filter for each in (self.pipeline.match, self.pipeline.prefilter) if each]
        return [node for each in filters for node in conjuncts(each.tree)]

    def fixed(self) -> Document:
        """Return the paths that its filter equates with constants, and those."""
        nodes = self._conditions()
        return {n.path: n.value for n in nodes if type(n) is tree.Compare and n.op == "$eq"}

    def varying(self) -> Document:
        """Return the fields of the scan's order that are not `fixed`."""
        fixed = self.fixed()
        return {path: way for path, way in self.scan.key if path not in fixed} if self.scan else {}

    async def entries(self, stored: ForeignSource, run: Run) -> int | None:
        """Count the index entries within the bounds of its first field, if those are scalars."""
        path = self.scan.key[0][0] if self.scan and self.scan.key else ""
        bounds: Document = {}
        for node in self._conditions():
            if type(node) is tree.Compare and node.path == path:
                bounds[node.op] = node.value
            elif type(node) is tree.In and node.path == path and not node.regexes:
                bounds["$in"] = list(node.values)
        values = [v for op, each in bounds.items() for v in (each if op == "$in" else [each])]
        if not values or not SCALAR_TYPES.issuperset(map(type, values)):
            return None
        context = self.pipeline.context.expressions
        if not await stored.is_indexed(path, values, context.collation):
            return None
        return await stored.count({path: bounds}, context, run)

    def orders_only_by(self, paths: set[str], collation: Collation | None) -> bool:
        """Return whether documents that tie at some paths arrive by their record ids."""
        if self.scan is None:
            return False
        varying = self.varying().keys()
        return not varying or (varying <= paths and self.scan.collation == collation)


def shows_order(read: Pipeline, reader: Pipeline) -> bool:
    """Return whether the order of a read's input affects the result of the stages that get it."""
    return not ignores_order(read.stages if _combines(read) else reader.stages)


def match_order(queries: Reading, read: Reading, reader: Pipeline, equated: str) -> MatchOrder:
    """Return how a full read gets the order of the queries, which equate a stored path or none.

    Both include the stages of a view. `reader` gets the result of the read.
    """
    sort = queries.varying()
    direction = sort.get(equated, 0) if next(iter(sort), None) == equated else 0
    sort.pop(equated, None)  # the matches of one value are ordered by the other fields
    if queries.scan is None or 0 in sort.values():
        return MatchOrder({})  # no sort has the order of a union, or of a special index
    stages, collation = read.pipeline.stages, reader.context.expressions.collation
    order = MatchOrder(sort, queries.scan.collation, direction)
    indexed = {*sort, equated}
    sorted_by = {path for s in stages if isinstance(s, SortStage) for path in s.sorter.spec}
    if read.scan is not None and read.orders_only_by(indexed | sorted_by, order.collation):
        of_input = order._replace(reverses_ties=queries.scan.is_backward != read.scan.is_backward)
        if (of_output := _order_of_output(of_input, stages, collation)) is not None:
            return of_output
    if read.scan == queries.scan:
        return MatchOrder({})
    own = own_sort(read.pipeline, reader)
    if own and not is_cheap_on_documents(read.pipeline):
        return MatchOrder(own, collation, keeps_ties=False)
    # The read of the stored documents has no sort, and so scans forward.
    return order._replace(
        reverses_ties=queries.scan.is_backward,
        precedes_stages=True,
        has_record_ids=not read.orders_only_by(indexed, order.collation),
    )


def own_sort(read: Pipeline, reader: Pipeline) -> Document:
    """Return the sort with which a reader begins, if that can replace the order of its input."""
    first = next((stage for stage in reader.stages if stage.name != "$match"), None)
    if not isinstance(first, SortStage) or first.sorter.needs_meta or _combines(read):
        return {}
    return first.sorter.spec


def is_cheap_on_documents(read: Pipeline) -> bool:
    """Return whether the stages of a read only filter, project and sort."""
    kinds = FilterStage | ProjectionStage | SortStage
    return all(isinstance(stage, kinds) for stage in read.stages)


def _combines(read: Pipeline) -> bool:
    """The values of a group can depend on the order of its input, which no later stage undoes."""
    return any(stage.name in ("$group", "$setWindowFields") for stage in read.stages)


def _order_of_output(
    order: MatchOrder, stages: Sequence[Stage], collation: Collation | None
) -> MatchOrder | None:
    """Return the order of some stages' output, given that of their input, unless they lose it."""
    # A stage that multiplies or combines documents does not commute with a reversal. Only an
    # explicit sort scans backward, and the order of its ties is unspecified.
    if not all(s.one_to_one or isinstance(s, FilterStage | SortStage) for s in stages):
        order = order._replace(reverses_ties=False)
    for stage in stages:
        if isinstance(stage, SortStage):
            own = stage.sorter.spec
            ties = {path: way for path, way in order.sort.items() if path not in own}
            if ties and order.collation != collation:
                return None
            sort = own | ties if ties or order.reverses_ties else {}
            order = order._replace(sort=sort, collation=collation, direction=0)
            continue
        modified = stage.modified()
        inputs, new_names = InputPaths(modified), {v: k for k, v in modified.renames.items()}
        paths = [p if inputs.source_of(p) == p else new_names.get(p) for p in order.sort]
        if None in paths:
            return None
        sort = dict(zip(filter(None, paths), order.sort.values(), strict=True))
        order = order._replace(sort=sort)
    return order
