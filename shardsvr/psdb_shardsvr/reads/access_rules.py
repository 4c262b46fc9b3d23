"""The access rules, which choose the `ReadPlan` for a `Read`.

The first rule of `_RULES` that is switched on and returns a plan wins, and each of `_REFINEMENTS`
may then replace that plan. A rule may leave any part of a pipeline's selection to the stages, so
without rules the collection is scanned. A command has no stages: the planner gets all of its read.
Finally, `series_scans` may narrow the scan of any plan.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from psdb_base.errors import MongoError, is_interruption
from psdb_base.limits import REPLY_BATCH_BYTES_MAX
from psdb_base.scheduling.pausing import PAUSE_STEPS, pace, paced, pausable
from psdb_query.context import Env
from psdb_query.filters.conditions import can_fail
from psdb_query.sorting import Sorter
from psdb_query.stages.model import NOTHING
from psdb_query.stages.sort import SortStage
from psdb_shardsvr.planning import Plan
from psdb_shardsvr.planning.broad_scans import entries_of
from psdb_shardsvr.planning.index_lookup_plans import COUNT, KEYS_MAX, sort_order
from psdb_shardsvr.planning.index_lookups import IndexLookup
from psdb_shardsvr.planning.indexes import ready_indexes
from psdb_shardsvr.planning.multi_planner import RESULTS_WANTED
from psdb_shardsvr.planning.stages.column_scan import may_vectorize
from psdb_shardsvr.reads import group_scans
from psdb_shardsvr.reads.geo_near import plan_nearest_first
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.reads.series_scans import narrowed
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.indexes.index import Index
from psdb_store.records.record import Record

_SOURCE_BYTES_MAX: Final = 64 * 1024
"""Larger inputs of a pipeline are cheaper as columns, or as stored BSON, than from a lookup."""
_PROBED_MATCHES: Final = 8
_ENTRIES_PER_MATCH: Final = 16
"""A page follows the index of its sort if one in this many of the first entries matches."""
_PREVIEW_DIVISOR: Final = 64
"""Work of this fraction of a collection's size costs less than a scan of its columns."""
_OF_RECORDS: Final = frozenset(("indexKey", "recordId"))
_WITH_TEXT: Final = _OF_RECORDS | {"score", "textScore"}


@pausable
def plan_read(source: ReadSource, read: Read) -> ReadPlan:
    """Choose the plan for a read. Raises the errors of its filter, its hint and the planner."""
    context, is_command = read.context, read.pipeline is None
    if not is_command and (plan := plan_nearest_first(source, read) or _metadata(source, read)):
        return plan  # only the query plan can provide distances and scores
    for name, rule, needs_stages in () if read.is_live else _RULES:
        if not (is_command and needs_stages) and name not in context.disabled:
            if (plan := rule(source, read)) is not None:
                context.note_use(name)
                return plan if plan.access is None else narrowed(_refined(plan), _later_page)
    if is_command:
        access = source.plan(read, sort=read.sort, skip=read.skip, limit=read.limit, **read.options)
        return narrowed(ReadPlan(source, read, access, 0), _later_page)
    return _push_filter(source, read) if read.filter and read.filter.text else _scan(source, read)


@pausable
def _refined(plan: ReadPlan) -> ReadPlan:
    for name, refine in _REFINEMENTS:
        if (better := refine(plan)) is not None and plan.read.context.uses(name):
            return better
    return plan


@pausable
def _scan(source: ReadSource, read: Read) -> ReadPlan:
    return ReadPlan(source, read, source.plan(replace(read, spec={}, filter=None)), 0)


@pausable
def _metadata(source: ReadSource, read: Read) -> ReadPlan | None:
    if read.pipeline is None:
        return None
    available = _WITH_TEXT if read.filter and read.filter.text else _OF_RECORDS
    if not (wanted := read.pipeline.dependencies.metadata & available):
        return None
    return ReadPlan(source, read, source.plan(read, meta=True), read.after_filter, metadata=wanted)


def _stored_count(source: ReadSource, read: Read) -> ReadPlan | None:
    if "count" not in read.options or read.hint not in (None, {}):
        return None
    if len(read.spec) > ("$comment" in read.spec):
        return None
    if (count := source.count()) is None:
        return None
    source.op.counted = True
    return ReadPlan(source, read, None, 0, range(count))


def _cached_lookup(source: ReadSource, read: Read) -> ReadPlan | None:
    """Run a lookup at once. It gives up if the matches are many, and the next rules then apply."""
    pipeline, collation = read.pipeline, read.context.collation
    if pipeline is not None and (not read.after_filter or pipeline.dependencies.metadata):
        return None
    if read.skip > KEYS_MAX or group_scans.may_read_keys(source, read):
        return None
    if read.needed == NOTHING and read.limit is None:
        lookup = source.look_up(read.spec, COUNT, read.hint, collation)
        if lookup is not None and (count := lookup.count()) is not None:
            lookup.charge(source.op, read.needed, is_nested=source.is_nested)
            return ReadPlan(source, read, None, read.after_filter, range(count))
        return None
    found = _look_up(source, read)
    return None if found is None else _plan_of_lookup(source, read, *found)


def _look_up(source: ReadSource, read: Read) -> tuple[IndexLookup, list[Record]] | None:
    """Return a lookup and its records, including those to skip. Its work is not yet counted."""
    if "cachedLookup" in read.context.disabled:
        return None
    pipeline, collation = read.pipeline, read.context.collation
    if (lookup := source.look_up(read.spec, sort_order(read.sort), read.hint, collation)) is None:
        return None
    records = lookup.records(read.limit and read.skip + read.limit)
    if records is None or (pipeline and sum([len(r.raw) for r in records]) > _SOURCE_BYTES_MAX):
        lookup.give_up()
        return None
    return lookup, records


def _plan_of_lookup(
    source: ReadSource, read: Read, lookup: IndexLookup, records: list[Record]
) -> ReadPlan:
    lookup.charge(source.op, read.needed, is_nested=source.is_nested)
    return ReadPlan(source, read, None, read.after_selection, records[read.skip :], lookup.scans)


@pausable
def _count_scan(source: ReadSource, read: Read) -> ReadPlan | None:
    if read.needed != NOTHING or read.sort is not None or not read.after_filter:
        return None
    return ReadPlan(source, read, source.plan(read, count=True, counted_later=True), 1)


@pausable
def _push_selection(source: ReadSource, read: Read) -> ReadPlan:
    access = source.plan(
        read, sort=read.sort, skip=read.skip, limit=read.limit, projection=read.projection
    )
    return ReadPlan(source, read, access, read.after_selection)


@pausable
def _push_sort(source: ReadSource, read: Read) -> ReadPlan | None:
    """Leave a blocking sort to the stage, which can spill, unless the trial has completed it."""
    if (read := _sort_before_prefilter(read)).sort is None:
        return None
    plan = _push_selection(source, read)
    return plan if plan.planned.sorted_by_index or plan.planned.has_sorted else None


def _sort_before_prefilter(read: Read) -> Read:
    """A prefilter shortens a blocking sort, but must not keep an index from serving the order."""
    if read.pipeline is None or read.pipeline.prefilter is None:
        return read
    match read.stages:
        case [prefilter, SortStage(limit=None, sets_metadata=False) as sort, *rest]:
            stages = (*read.pipeline.stages[: read.after_filter], sort, prefilter, *rest)
            pipeline, done = (
                replace(read.pipeline, stages=stages, derived={}),
                read.after_filter + 1,
            )
            return replace(read, pipeline=pipeline, sort=sort.sorter, after_selection=done)
    return read


@pausable
def _push_later_sort(source: ReadSource, read: Read) -> ReadPlan | None:
    """Select the documents of a top-k sort that follows projections, as a page of a view does.

    An index must serve the order, so that the plan does not hold the removed fields. The stages
    then sort the selected documents again.
    """
    page = _later_page(read)
    if page is None or page.sort is None or not _suits_index(source, read, page.sort):
        return None
    may_look_up = "cachedLookup" not in read.context.disabled
    return (may_look_up and _cached_lookup(source, page)) or _push_sort(source, page)


@pausable
def _push_untied_sort(source: ReadSource, read: Read) -> ReadPlan | None:
    """Like `_push_later_sort`, by whichever plan finds the page quickly.

    Another page may get another plan. That is harmless if neither this page nor the document after
    it has a tie, because every plan then has the same result.
    """
    page = _later_page(read)
    if page is None or (sort := page.sort) is None or not page.limit:
        return None
    if read.filter is not None and read.filter.is_scripted:
        return None  # a preview would consume candidates that no script has tested
    if page.limit >= RESULTS_WANTED or not _indexes_to_try(source, read, sort):
        return None

    page = replace(page, limit=page.limit + 1)
    if found := _look_up(source, page):
        return (
            _plan_of_lookup(source, page, *found) if _is_untied(found[1], sort, read.env) else None
        )
    plan = _push_sort(source, page)
    work = source.state.collection.count // _PREVIEW_DIVISOR
    if plan is None or (records := plan.planned.preview(work)) is None:
        return None
    return plan if _is_untied(records, sort, read.env) else None


def _is_untied(records: list[Record], sort: Sorter, env: Env) -> bool:
    return len({sort.key(record.peek(), env) for record in paced(records)}) == len(records)


@pausable
def _push_probed_sort(source: ReadSource, read: Read) -> ReadPlan | None:
    """Like `_push_later_sort`, by an index among whose first entries the matches are frequent.

    A trial could give each page another plan, and so another order of ties. This probe ignores the
    limit, and a hint enforces its result. The matches may end after the probe, so the plan of the
    filter alone must not be far shorter than the whole scan.
    """
    page = _later_page(read)
    if page is None or page.sort is None or "indexScans" in read.context.disabled:
        return None
    if not (indexes := _indexes_to_try(source, read, page.sort)):
        return None
    unsorted, probed = source.plan(read), _PROBED_MATCHES * _ENTRIES_PER_MATCH
    if unsorted.query.allowed is not None or (rival := _most_examined(unsorted)) <= probed:
        return None
    for index in filter(_has_all_documents, indexes):
        hinted = replace(page, hint=index.name)
        probe = source.plan(_without_scripts(hinted), sort=page.sort, limit=_PROBED_MATCHES)
        if probe.sorted_by_index and _most_examined(probe) <= rival * _ENTRIES_PER_MATCH:
            if probe.preview(2 * probed) is not None:  # a key and its document count separately
                return _follow_index(source, hinted, unsorted)
    return None


@pausable
def _follow_index(source: ReadSource, page: Read, unsorted: Plan) -> ReadPlan | None:
    """Read a page in the order of its hinted index. `unsorted` is the plan of its filter alone.

    A long page that its matches cannot fill would scan the whole index. At the first gap between
    matches, it therefore gets the others from `unsorted`, unless only the index can order them.
    """
    assert page.filter is not None
    assert page.sort is not None
    plan, limit, collection = _push_sort(source, page), page.limit or 0, source.state.collection
    # `explain` has no place for a second scan.
    if not plan or limit < RESULTS_WANTED or page.filter.is_scripted or not source.op.may_look_up:
        return plan
    fitting = REPLY_BATCH_BYTES_MAX * collection.count // max(1, collection.data_size_bytes)
    most = min(limit, max(RESULTS_WANTED, fitting))
    if (known := plan.planned.run_to_gap(2 * _PROBED_MATCHES * _ENTRIES_PER_MATCH, most)) is None:
        return plan
    others = _other_matches(source, unsorted, known, most - len(known))
    if others is None or not _is_untied(others, page.sort, page.env):
        return plan
    source.op.add_examined(*plan.planned.open().examined())
    return ReadPlan(source, page, None, plan.done, known + others)


@pausable
def _other_matches(
    source: ReadSource, plan: Plan, known: list[Record], most: int
) -> list[Record] | None:
    """Return a plan's results that are not known, or None if they are too many or it fails."""
    rids, search = {record.rid for record in paced(known)}, plan.open()
    others: list[Record] = []
    try:
        while not search.done and len(others) <= most:
            others += [one for one in search.next_batch(RESULTS_WANTED) if one.rid not in rids]
            pace(PAUSE_STEPS)
    except MongoError as error:  # the page may end before the document that fails
        if is_interruption(error):
            raise
        return None
    finally:
        source.op.add_examined(*search.examined())
    return others if len(others) <= most else None


@pausable
def _without_scripts(read: Read) -> Read:
    """A probe cannot wait for the thread of scripts, and so assumes that their conditions hold."""
    if read.filter is None or not read.filter.is_scripted:
        return read
    return replace(read, filter=read.filter.without_scripts(read.env))


@pausable
def _most_examined(plan: Plan) -> float:
    if plan.scans_collection:
        return plan.query.collection.count
    return entries_of(plan.query, plan.winner, probes=False)


def _has_all_documents(index: Index) -> bool:
    is_ordinary = all(type(way) is not str for way in index.key_pattern.values())
    return is_ordinary and index.kind != "wildcard" and not index.sparse and index.partial is None


def _later_page(read: Read) -> Read | None:
    """Return the read that selects the documents of a top-k sort behind projections, if any."""
    later = next((stage for stage in read.stages if not stage.one_to_one), None)
    if not isinstance(later, SortStage) or (sort := later.stored_order) is None:
        return None
    needed = read.needed and read.needed.union(sort.spec)
    return replace(read, sort=sort, limit=later.limit, needed=needed)


@pausable
def _indexes_to_try(source: ReadSource, read: Read, sort: Sorter) -> list[Index]:
    """Return the indexes that may have an order, unless an abandoned scan has a visible effect.

    The fields of the sort may follow fields of the filter. An index with more of those comes first.
    """
    chosen, context, fields = read.filter, read.context, list(sort.spec)
    if chosen is None or chosen.text:
        return []
    if read.hint is not None or not context.table_scans or context.report_scan:
        return []
    filtered, prefixes = chosen.paths.difference(fields), {}
    for index in ready_indexes(source.state.collection):
        count = len(list(takewhile(filtered.__contains__, index.key_pattern)))
        if [*index.key_pattern][count : count + len(fields)] == fields:
            prefixes[index] = count
    return sorted(prefixes, key=lambda index: (-prefixes[index], index.name))


@pausable
def _suits_index(source: ReadSource, read: Read, sort: Sorter) -> bool:
    """Return whether an index yields the matches in an order without a long search for them.

    The limit plays no part, because all pages must have the same order of ties.
    """
    patterns = [list(index.key_pattern) for index in ready_indexes(source.state.collection)]
    filtered = read.filter.paths.difference(sort.spec) if read.filter else NOTHING
    count, fields = len(filtered), list(sort.spec)
    if any({*p[:count]} == filtered and p[count:][: len(fields)] == fields for p in patterns):
        return True
    if read.filter is None or not any(each[: len(fields)] == fields for each in patterns):
        return False
    # The winner of a trial depends on the limit, which is harmless only without ties.
    return "_id" in fields and any(each[0] in filtered for each in patterns)


@pausable
def _push_slice(source: ReadSource, read: Read) -> ReadPlan | None:
    """Leave a mere skip in a collection scan to the stage, which can then read cached columns."""
    if read.sort is not None or not read.is_sliced:
        return None
    plan = _push_selection(source, read)
    return None if read.limit is None and plan.planned.scans_collection else plan


@pausable
def _push_filter(source: ReadSource, read: Read) -> ReadPlan:
    return ReadPlan(source, read, source.plan(read, projection=read.projection), read.after_filter)


@pausable
def _defer_filter(plan: ReadPlan) -> ReadPlan | None:
    """Leave some filters of a collection scan to the `$match` stage.

    A scan filters whole batches, so an `$expr` could fail on a document beyond a `$limit`, which
    MongoDB never reads; the stage defers such an error. And a scan with a scripted filter decodes
    every document, whereas the vectorized stage reads only the filter's columns.
    """
    read, chosen = plan.read, plan.planned.query.filter
    if read.limit is not None and read.sort is None:
        defers = chosen.has_expression
        if defers and plan.source.state.collection.is_timeseries:  # its scan skips by the filter
            defers = can_fail(chosen.tree, read.env)
    else:  # a report of scans must show the filter
        is_reported = chosen.context.report_scan is not None
        defers = chosen.is_scripted and not is_reported and may_vectorize(plan.planned.query)
    return _scan(plan.source, read) if defers and plan.planned.scans_collection else None


_RULES: Final[tuple[tuple[str, Callable[[ReadSource, Read], ReadPlan | None], bool], ...]] = (
    ("storedCount", _stored_count, False),
    ("laterSortPushdown", _push_later_sort, True),
    ("cachedLookup", _cached_lookup, False),
    ("laterSortPushdown", _push_untied_sort, True),
    ("laterSortPushdown", _push_probed_sort, True),
    ("distinctScan", group_scans.plan_distinct_scan, True),
    ("groupScan", group_scans.plan_unsorted_group, True),
    ("countScan", _count_scan, True),
    ("sortPushdown", _push_sort, True),
    ("slicePushdown", _push_slice, True),
    ("filterPushdown", _push_filter, True),
)
"""The name and the function of each rule, and whether it applies only to pipelines."""
_REFINEMENTS: Final = (
    ("sortedGroupScan", group_scans.with_group_scan),
    ("deferredFilter", _defer_filter),
)
