"""Planning of the collection scan that feeds a pipeline, with leading stages pushed down."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from psdb_base.scheduling.large_requests import is_large_request
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import Env
from psdb_query.filters import compile_filter, tree
from psdb_query.filters.filter import walk
from psdb_query.stages.meta import wanted_meta
from psdb_query.stages.model import NOTHING
from psdb_query.stages.pipeline import Pipeline, needed_paths
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.pipelines.geo_near import NearSource, nearest_first
from psdb_shardsvr.pipelines.group_scans import (
    may_order_groups,
    plan_unsorted_group,
    with_group_scan,
)
from psdb_shardsvr.pipelines.sources import group_keys, group_path, shown_fields
from psdb_shardsvr.planning import Plan, plan_query
from psdb_shardsvr.planning.lookup_plans import COUNT, has_lookups, sort_order
from psdb_shardsvr.planning.lookups import bind_lookup
from psdb_shardsvr.planning.nodes import CollectionScan, Node
from psdb_shardsvr.planning.query import Query, QuerySettingsHint
from psdb_shardsvr.planning.stages.column_scan import may_vectorize
from psdb_shardsvr.sharding.scope import Scope
from psdb_store.records.record import Record
from psdb_store.records.states import State

_SOURCE_BYTES_MAX: Final = 64 * 1024
"""Larger inputs are cheaper as columns, or as stored BSON."""
_OF_RECORDS: Final = frozenset(("indexKey", "recordId"))

_WITH_TEXT: Final = _OF_RECORDS | {"score", "textScore"}


class PlannedSource(Struct, frozen=True):
    """The query plan that replaces the leading stages of a pipeline.

    Args:
        plan: Produces the records.
        done: The number of stages that the plan covers.
        near: The leading `$geoNear`, whose order the plan provides.
        wanted: The kinds of record metadata that the pipeline reads.
    """

    plan: Plan
    done: int
    near: NearSource | None = None
    wanted: frozenset[str] = frozenset()


def look_up_source(
    op: Operation, state: State, pipeline: Pipeline, hint: Any, scope: Scope | None
) -> tuple[list[Record] | int, int] | None:
    """Return a pipeline's few input records and the number of stages that they have passed.

    If no stage reads a field, the number of records may replace them. Return None if the leading
    `$match` has no lookup, and so must be planned.
    """
    leading = pipeline.leading()
    if leading.match is None or is_large_request() or not has_lookups(state.collection):
        return None
    if (scope is not None and scope.is_of(state.ns) and not scope.shows_all) or (
        type(hint) is QuerySettingsHint
    ):
        return None
    sorter = None if leading.sort is None else leading.sort.sorter
    if sorter is None and (group_path(state, pipeline) or may_order_groups(state, pipeline)):
        return None  # a distinct scan reads less
    if sorter is not None and sorter.needs_meta:
        return None
    wanted, collation = sort_order(sorter), pipeline.context.expressions.collation
    if pipeline.may_read_meta:
        return None
    needed = needed_paths(pipeline.stages[leading.after_match :])
    if needed == NOTHING and leading.limit is None:
        lookup = bind_lookup(op, state, leading.match.spec, COUNT, hint or None, collation)
        if lookup is not None and (count := lookup.count()) is not None:
            lookup.charge(op, needed)
            return count, leading.after_match
    lookup = bind_lookup(op, state, leading.match.spec, wanted, hint or None, collation)
    if lookup is None:
        return None
    records = lookup.records(leading.limit)
    if records is None or sum([len(record.raw) for record in records]) > _SOURCE_BYTES_MAX:
        lookup.give_up()
        return None
    lookup.charge(op, needed)
    return records, leading.after_sort


@pausable
def plan_source(
    state: State, pipeline: Pipeline, env: Env, hint: Any, scope: Scope | None = None
) -> PlannedSource:
    """Plan the leading `$match`, and the `$sort` if an index or the trial provides the order."""
    leading = pipeline.leading()
    context = pipeline.context.expressions
    guards = scope is not None and scope.is_of(state.ns)
    near = nearest_first(state.collection, pipeline, env)
    if near is not None:
        chosen = scope.guarded(near.filter) if scope is not None and guards else near.filter
        plan = plan_query(
            Query(state, chosen, env, hint=hint, limit=near.limit, collation=context.collation)
        )
        return PlannedSource(plan, near.at, near)
    chosen = leading.match.filter if leading.match is not None else compile_filter({}, context)
    if scope is not None and guards:
        chosen = scope.guarded(chosen)
    wanted = _wanted_of_records(pipeline)
    if wanted:
        # The metadata describes records, so the query cannot be covered by an index.
        plan = plan_query(
            Query(state, chosen, env, hint=hint, collation=context.collation, meta=True)
        )
        return PlannedSource(plan, leading.after_match, wanted=wanted)
    shown = shown_fields(pipeline, leading.after_match)
    if leading.sort is None:
        keys = group_keys(state, pipeline, chosen, env, hint, shown)
        query = Query(state, chosen, env, hint=hint, collation=context.collation)
        if (keys := keys or plan_unsorted_group(pipeline, query)) is not None:
            return PlannedSource(keys, leading.after_match)
        if (
            not chosen.is_trivial
            and needed_paths(pipeline.stages[leading.after_match :]) == NOTHING
        ):
            query.count = query.counted_later = True
            return PlannedSource(plan_query(query), leading.after_match)
    plan = plan_query(
        Query(
            state,
            chosen,
            env,
            hint=hint,
            collation=context.collation,
            projection=shown,
            sort=leading.sort.sorter if leading.sort is not None else None,
            limit=leading.limit,
        )
    )
    if leading.sort is None:
        return PlannedSource(plan, leading.after_match)
    if plan.sorted_by_index:
        return PlannedSource(with_group_scan(pipeline, plan), leading.after_sort)
    if plan.has_sorted:  # another plan would repeat the work of the trial
        return PlannedSource(plan, leading.after_sort)
    plain = plan_query(
        Query(state, chosen, env, hint=hint, collation=context.collation, projection=shown)
    )
    return PlannedSource(plain, leading.after_match)


@pausable
def plan_lazy_source(
    state: State, pipeline: Pipeline, env: Env, hint: Any, scope: Scope | None = None
) -> PlannedSource:
    """Plan a source for execution, leaving some filters of a collection scan to the `$match` stage.

    A scan filters whole batches, so an `$expr` could fail on a document beyond a `$limit`, which
    MongoDB never reads; the stage defers such an error. And a scan with a scripted filter decodes
    every document, whereas the vectorized stage reads only the filter's columns.
    """
    found = plan_source(state, pipeline, env, hint, scope)
    leading = pipeline.leading()
    if leading.match is None or found.wanted or not _is_collection_scan(found.plan.winner):
        return found
    filter_ = leading.match.filter
    if leading.limit is not None and leading.sort is None:
        if not any(isinstance(node, tree.ExprNode) for node in walk(filter_.tree)):
            return found
    elif not (filter_.is_scripted and may_vectorize(found.plan.query)):
        return found
    elif filter_.context.report_scan is not None:
        return found  # the report must show the filter
    everything = compile_filter({}, pipeline.context.expressions)
    if scope is not None and scope.is_of(state.ns):
        everything = scope.guarded(everything)
    return PlannedSource(plan_query(Query(state, everything, env, hint=hint)), 0)


def _is_collection_scan(node: Node) -> bool:
    return isinstance(node, CollectionScan) or (
        len(node.children) == 1 and _is_collection_scan(node.children[0])
    )


@pausable
def _wanted_of_records(pipeline: Pipeline) -> frozenset[str]:
    """Return the kinds of record metadata that a pipeline reads."""
    if not pipeline.may_read_meta:
        return frozenset()
    match = pipeline.leading().match
    is_text = match is not None and match.is_text
    return wanted_meta(pipeline.spec) & (_WITH_TEXT if is_text else _OF_RECORDS)
