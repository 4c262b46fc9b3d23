"""Lookups: executions of a `IndexLookupPlan` with the constants of one filter.

A lookup is not planned, and compiles only the conditions that are not simple. It reads any `State`
without yielding. It therefore gives up after a few hundred keys, and the query is then planned.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice, starmap
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_BYTES
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_query.bounds.ranges import is_point
from psdb_query.context import Collation
from psdb_query.filters import Filter
from psdb_query.filters.build import Match, compile_match
from psdb_query.filters.shapes import EQUALITY, FilterShape, parameterize, simple_tree
from psdb_query.filters.tree import GuardRule
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.planning.cheap_filters import cheap_filter, context_of
from psdb_shardsvr.planning.index_lookup_plans import (
    KEYS_MAX,
    IndexLookupPlan,
    Order,
    Scan,
    derive,
    hint_key,
    lookup_key,
)
from psdb_shardsvr.planning.statement_cache import cache_of
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, documents_of
from psdb_store.records.record_mask import UNKNOWN, VISIBLE
from psdb_store.records.states import State, sees_latest
from psdb_store.transactions.snapshot import Snapshot

SORTED_BYTES_MAX: Final = 64 * 1024
"""A lookup gives up if it would have to sort more than this."""
_SKIPPED_AFTER_GIVING_UP: Final = 16
"""A lookup that gave up is not tried for this many queries, which would likely waste work too."""
_ENTRIES_PER_RECORD: Final = 4
"""A lookup also gives up if its scans meet the same records much more often than this."""
_FIRST_BATCH: Final = 32
_MASKED_KEYS_MAX: Final = 32_768
"""A count looks this many index entries up in the orphan mask, which takes a few milliseconds."""
_NO_ENV: Final[dict[str, Any]] = {}


class IndexLookup:
    """A lookup plan with the constants of one filter. It is valid until the next yield.

    Attributes:
        guard: Hides orphans, if the source has any.
        others: The compiled conditions that are not simple, if there are any.
        keys_examined, docs_examined: The work done by `records` or `count`.
    """

    __slots__ = (
        "_is_exact", "_is_incomplete", "_spec", "_state", "docs_examined",
        "guard", "keys_examined", "others", "plan", "scans",
    )  # fmt: skip

    def __init__(
        self,
        state: State,
        plan: IndexLookupPlan,
        spec: Document,
        others: Filter | None,
        scans: list[Scan],
        is_exact: bool,
    ) -> None:
        self._state = state
        self.plan = plan
        self._spec = spec
        self.others = others
        self.scans = scans
        self._is_exact = is_exact
        self._is_incomplete = False
        self.guard: GuardRule | None = None
        self.keys_examined = self.docs_examined = 0

    def records(self, limit: int | None = None) -> list[Record] | None:
        """Return all matches or the first `limit`, or None if that takes too much work."""
        sorter = self.plan.sorter
        found = self._matches(limit if limit and sorter is None else KEYS_MAX + 1)
        if found is not None and sorter is not None and (len(found) > 1 or not sorter.single):
            if sum([len(record.raw) for record in found]) > SORTED_BYTES_MAX:
                found = None
            else:
                found = [found[at] for at in sorter.order(documents_of(found))[:limit]]
        if found is None:
            self.give_up()
        return found

    def _matches(self, limit: int) -> list[Record] | None:
        plan = self.plan
        most = KEYS_MAX + 1
        if plan.keys_max < KEYS_MAX:
            most = min(most, plan.keys_max + sum([len(ranges) for _, ranges, _ in self.scans]))
        if not self._is_exact:
            found = self._filtered(self._candidates(most), limit, most - 1)
        else:
            wanted = min(limit, most)
            found = list(islice(self._candidates(wanted), wanted))
            self.docs_examined = len(found)
            self._state.warm(found)
        if plan.index is not None:
            self.keys_examined = self.docs_examined
        return None if self.docs_examined >= most or self._is_incomplete else found

    def _filtered(
        self, candidates: Iterable[Record], limit: int, keys_max: int
    ) -> list[Record] | None:
        found: list[Record] = []
        size, matches = 0, None
        for record in candidates:
            self.docs_examined += 1
            size += (length := len(record.raw))
            if size > YIELD_BYTES or length >= LARGE_BYTES or self.docs_examined > keys_max:
                return None
            if type(document := record.doc) is not dict:
                document = record.excerpt(self._fields())
            if matches is None and not self._has_the_constants(document):
                matches = self._residual()
            if matches is None or matches(document, _NO_ENV):
                found.append(record)
                if len(found) == limit:
                    break
        return found

    def _fields(self) -> Iterator[str]:
        """Yield the fields that the residual reads. They are computed only for a large record."""
        yield from (path.partition(".")[0] for path, _ in self.plan.simple)
        if self.others is not None:
            yield from self.others.fields

    def _has_the_constants(self, document: Document) -> bool:
        """Return True if a document obviously matches, which spares compiling the residual."""
        spec = self._spec
        for path, _ in self.plan.simple:
            stored, value = document.get(path), spec[path]
            kind = type(value)
            if type(stored) is not kind or kind is dict or stored != value or "." in path:
                return False
        return self.others is None

    def _residual(self) -> Match:
        """Compile the conditions that the key ranges do not enforce."""
        plan, others = self.plan, None if self.others is None else self.others.matches
        if others is not None and not plan.simple:
            return others
        simple = compile_match(simple_tree(self._spec, plan.simple), context_of(plan.collation))
        return simple if others is None else lambda doc, env: simple(doc, env) and others(doc, env)

    def _candidates(self, limit: int) -> Iterator[Record]:
        """Iterate over the records within the ranges, of which the caller takes at most `limit`."""
        records = self._in_ranges(limit)
        if self.guard is None:
            return records
        return chain.from_iterable(self._visible(self.guard, records, min(limit, _FIRST_BATCH)))

    def _visible(
        self, guard: GuardRule, records: Iterator[Record], size: int
    ) -> Iterator[list[Record]]:
        """Yield growing batches of records without their orphans."""
        while batch := list(islice(records, size)):
            yield guard.visible(self._state, batch)
            size *= 2
            if size > KEYS_MAX * _ENTRIES_PER_RECORD:
                self._is_incomplete = True
                return

    def _in_ranges(self, limit: int) -> Iterator[Record]:
        state, scans = self._state, self.scans
        if not scans:
            return _scanned(state, limit)
        if len(scans) > 1:
            parts = (_records(state, scan, limit) for scan in scans)
            return self._distinct(chain.from_iterable(parts))
        records = _records(state, scans[0], limit)
        return self._distinct(records) if scans[0][0].multikey or self.plan.branch else records

    def _distinct(self, records: Iterable[Record]) -> Iterator[Record]:
        seen = set()
        for count, record in enumerate(records):
            if count > KEYS_MAX * _ENTRIES_PER_RECORD:
                self._is_incomplete = True
                return
            if record.rid not in seen:
                seen.add(record.rid)
                yield record

    def count(self) -> int | None:
        """Return the number of matches, from the index alone if it answers the whole filter."""
        state, scans = self._state, self.scans
        if self._is_exact and len(scans) == 1 and not self.plan.branch and sees_latest(state):
            index, ranges, _ = scans[0]
            ids = state.collection.id_index  # without its tree, it can only estimate
            if not index.multikey and (index is not ids or ids.is_built):
                self.keys_examined = sum([index.count(low, high) for low, high in ranges])
                if self.guard is None:
                    return self.keys_examined
                if (count := self._count_visible(self.guard, scans[0])) is not None:
                    return count
        records = self.records()
        return None if records is None else len(records)

    def _count_visible(self, guard: GuardRule, scan: Scan) -> int | None:
        """Count by the flags of the entries' records, unless too many of those are unknown."""
        state, (index, ranges, _) = self._state, scan
        if self.keys_examined > _MASKED_KEYS_MAX or (flags := guard.flags(state)) is None:
            return None
        rids = list(chain(*[index.rids_between(*each, _MASKED_KEYS_MAX)[0] for each in ranges]))
        known = bytes(map(flags.__getitem__, rids))
        if (missing := known.count(UNKNOWN)) > KEYS_MAX:
            return None
        unknown = [rid for rid in rids if flags[rid] == UNKNOWN] if missing else []
        return known.count(VISIBLE) + len(guard.visible(state, state.get_all(unknown)))

    def give_up(self) -> None:
        """Note that the query needs the planner, as the next ones of its shape likely do."""
        self.plan.skips = _SKIPPED_AFTER_GIVING_UP

    def may_aggregate(self) -> bool:
        """Return False for a few queries after `give_up_aggregating`."""
        skips = self.plan.aggregation_skips
        self.plan.aggregation_skips = max(0, skips - 1)
        return not skips

    def give_up_aggregating(self) -> None:
        """Note that the query needs a running pipeline, which may still use this lookup."""
        self.plan.aggregation_skips = _SKIPPED_AFTER_GIVING_UP

    def charge(
        self, op: Operation, needed: frozenset[str] | None = None, *, is_nested: bool = False
    ) -> None:
        """Count all the work, once the result has been used.

        `needed` has the paths that the caller reads. As in a covered plan, documents do not count
        as examined if the index has those paths.
        """
        if not self.scans:
            self._state.collection.scans += 1
        for index in {index for index, _, _ in self.scans}:
            index.accesses += 1
        if needed is not None and self._is_exact and self.plan.covers(needed):
            self.docs_examined = 0
        op.optimizations.count("preparedStatements")
        op.add_examined(self.keys_examined, self.docs_examined)
        if not is_nested:
            op.lookup = self.plan


def _records(state: State, scan: Scan, expected: int) -> Iterator[Record]:
    """Iterate over the record of each entry of a scan, of which about `expected` are taken."""
    collection, (index, ranges, reverse) = state.collection, scan
    if reverse:
        ranges = ranges[::-1]
    if index is collection.id_index and all(starmap(is_point, ranges)):
        return filter(None, map(state.by_id, [low for low, _ in ranges]))
    if isinstance(state, Snapshot):
        return state.index_records(index, ranges, reverse=reverse)
    if len(ranges) == 1:
        return collection.records_of(index.rids(*ranges[0], reverse=reverse), expected)
    rids = chain.from_iterable(index.rids(*each, reverse=reverse) for each in ranges)
    return collection.records_of(rids, expected)


def _scanned(state: State, limit: int) -> Iterator[Record]:
    after = None
    while records := state.scan(after, limit):
        yield from records
        after = records[-1].rid


def order_of(sort: Any) -> Order:
    """Return the order of a sort specification. Raises ValueError unless it is a plain one."""
    if type(sort) is not dict:
        raise ValueError
    for direction in sort.values():
        if type(direction) not in (int, float, Int64) or direction not in (1, -1):
            raise ValueError
    return tuple(sort.items())


def bind_lookup(
    op: Operation,
    state: State,
    spec: Any,
    wanted: Order = (),
    hint: Any = None,
    collation: Collation | None = None,
) -> IndexLookup | None:
    """Return the lookup for a filter, or None if the filter must be compiled and planned.

    That includes every invalid filter. The collection must satisfy `has_lookups`.
    """
    is_allowed = op.may_look_up and op.optimizations.allows("preparedStatements")
    found = parameterize(spec) if is_allowed and type(spec) is dict else None
    if found is None:
        return None
    (shape, spec), collection = found, state.collection
    cache, key = cache_of(collection), lookup_key(shape, wanted, hint, collation)
    plan: IndexLookupPlan | None = cache.get(key)
    if plan is None:
        if (
            wanted != ()
            or hint_key(hint)
            or (plan := _plan_by_id(collection, shape, spec, collation)) is None
        ):
            return None
        cache.put(key, plan)
    if plan.skips:
        plan.skips -= 1
        return None
    if plan.index is None and (shape or wanted != ()) and collection.count > KEYS_MAX:
        return None
    return _bound(state, plan, spec, op.optimizations.version)


def _bound(
    state: State, plan: IndexLookupPlan, spec: Document, version: Version
) -> IndexLookup | None:
    """Return the lookup of a plan for a filter in normal form, or None if it has none."""
    others = None
    if plan.others:
        others = cheap_filter({name: spec[name] for name in plan.others}, plan.collation, version)
        if others is None:
            return None
    scans: list[Scan] = []
    is_exact = others is None and not plan.simple
    if others is not None and plan.choice is not None:
        if (found := plan.choice.scans(state, others)) is None:
            return None
        scans, is_exact = found
    elif plan.index is not None:
        if (ranges := plan.ranges(spec)) is None:
            return None
        scans = [(plan.index, ranges, plan.reverse)]
    if isinstance(state, Snapshot) and any(state.is_behind(scan[0]) for scan in scans):
        return None
    return IndexLookup(state, plan, spec, others, scans, is_exact)


def _plan_by_id(
    collection: Collection, shape: FilterShape, spec: Document, collation: Collation | None
) -> IndexLookupPlan | None:
    """Return the plan of a filter with an equality on `_id`, which the planner need not choose."""
    if ("_id", EQUALITY) not in shape or collection.id_index is None:
        return None
    plan = derive(collection.id_index, shape, (), collation)
    if plan is None:
        return None
    if plan.simple and not cheap_filter({path: spec[path] for path, _ in plan.simple}, collation):
        return None  # a path is invalid
    plan.summary = "IXSCAN { _id: 1 }"
    return plan
