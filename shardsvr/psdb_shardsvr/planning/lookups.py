"""Lookups: executions of a `LookupPlan` with the constants of one filter.

A lookup computes its key ranges directly from the constants, so the filter is neither compiled nor
planned. It reads any `State` without yielding. It therefore gives up after a few hundred keys, and
the caller then plans the query.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice, starmap
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, without_traceback
from psdb_base.limits import YIELD_BYTES
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_query.bounds.ranges import Range, is_point
from psdb_query.context import DEFAULT_CONTEXT, Collation, CompileContext
from psdb_query.filters import compile_filter, tree
from psdb_query.filters.build import Match, compile_match
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.planning.conditions import EQUALITY, IN, FilterShape, parameterize
from psdb_shardsvr.planning.lookup_plans import (
    KEYS_MAX,
    LookupPlan,
    Order,
    derive,
    hint_key,
    lookup_key,
)
from psdb_shardsvr.planning.statement_cache import cache_of
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, documents_of
from psdb_store.records.states import State, sees_latest
from psdb_store.transactions.snapshot import Snapshot

SORTED_BYTES_MAX: Final = 64 * 1024
"""A lookup gives up if it would have to sort more than this."""
_SKIPPED_AFTER_GIVING_UP: Final = 16
"""A lookup that gave up is not tried for this many queries, which would likely waste work too."""
_RESIDUAL_VALUES_MAX: Final = 256
_NO_ENV: Final[dict[str, Any]] = {}


class Lookup:
    """A lookup plan with the constants of one filter. It is valid until the next yield.

    Attributes:
        keys_examined, docs_examined: The work done by `records` or `count`.
    """

    __slots__ = (
        "_others", "_ranges", "_spec", "_state", "docs_examined", "keys_examined", "plan",
    )  # fmt: skip

    def __init__(
        self,
        state: State,
        plan: LookupPlan,
        spec: Document,
        ranges: list[Range],
        others: Match | None,
    ) -> None:
        self._state = state
        self.plan = plan
        self._spec = spec
        self._ranges = ranges
        self._others = others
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
        most = min(KEYS_MAX, plan.keys_max + len(self._ranges) - 1) + 1
        if plan.simple or plan.others:
            found = self._filtered(self._candidates(most), limit, most - 1)
        else:
            wanted = min(limit, most)
            found = list(islice(self._candidates(wanted), wanted))
            self.docs_examined = len(found)
            self._state.warm(found)
        if plan.index is not None:
            self.keys_examined = self.docs_examined
        return None if self.docs_examined >= most else found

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
            document = record.document()
            if matches is None and not self._has_the_constants(document):
                matches = self._residual()
            if matches is None or matches(document, _NO_ENV):
                found.append(record)
                if len(found) == limit:
                    break
        return found

    def _has_the_constants(self, document: Document) -> bool:
        """Return True if a document obviously matches, which spares compiling the residual."""
        spec = self._spec
        for path, _ in self.plan.simple:
            stored, value = document.get(path), spec[path]
            kind = type(value)
            if type(stored) is not kind or kind is dict or stored != value or "." in path:
                return False
        return self._others is None

    def _residual(self) -> Match:
        """Compile the conditions that the key ranges do not enforce."""
        spec, others = self._spec, self._others
        parts: list[tree.Node] = []
        for path, kind in self.plan.simple:
            value = spec[path]
            if kind is EQUALITY:
                parts.append(tree.Compare(path, "$eq", value))
            elif kind is IN:
                parts.append(tree.In(path, tuple(value["$in"])))
            else:
                parts += [tree.Compare(path, *comparison) for comparison in value.items()]
        if others is not None and not parts:
            return others
        node = parts[0] if len(parts) == 1 else tree.And(tuple(parts))
        simple = compile_match(node, context_of(self.plan.collation))
        return simple if others is None else lambda doc, env: simple(doc, env) and others(doc, env)

    def _candidates(self, limit: int) -> Iterator[Record]:
        """Iterate over the records within the ranges, of which the caller takes at most `limit`."""
        state, index, reverse = self._state, self.plan.index, self.plan.reverse
        if index is None:
            return _scanned(state, limit)
        ranges, collection = self._ranges[::-1] if reverse else self._ranges, state.collection
        may_repeat = index.multikey or self.plan.branch
        records: Iterator[Record]
        if index is collection.id_index and all(starmap(is_point, ranges)):
            records = filter(None, map(state.by_id, [low for low, _ in ranges]))
        elif isinstance(state, Snapshot):
            records = state.index_records(index, ranges, reverse=reverse)
        elif len(ranges) == 1:
            records = collection.records_of(index.rids(*ranges[0], reverse=reverse), limit)
        else:
            rids = chain.from_iterable(index.rids(*each, reverse=reverse) for each in ranges)
            records = collection.records_of(rids, limit)
        return _distinct(records) if may_repeat else records

    def count(self) -> int | None:
        """Return the number of matches, from the index alone if it answers the whole filter."""
        plan, state = self.plan, self._state
        index = plan.index
        if (
            index is None
            or plan.simple
            or plan.others
            or index.multikey
            or plan.branch
            or index is state.collection.id_index
            or not sees_latest(state)
        ):
            records = self.records()
            return None if records is None else len(records)
        self.keys_examined = sum([index.count(low, high) for low, high in self._ranges])
        return self.keys_examined

    def give_up(self) -> None:
        """Note that the query needs the planner, as the next ones of its shape likely do."""
        self.plan.skips = _SKIPPED_AFTER_GIVING_UP

    def count_access(self) -> None:
        """Count the use of the index, or the scan, for `$indexStats` and `$collStats`."""
        index = self.plan.index
        if index is None:
            self._state.collection.scans += 1
        else:
            index.accesses += 1

    def charge(self, op: Operation, needed: frozenset[str] | None = None) -> None:
        """Count all the work, once the result has been used.

        `needed` has the paths that the caller reads. As in a covered plan, documents do not count
        as examined if the index has those paths.
        """
        self.count_access()
        if needed is not None and self.plan.covers(needed):
            self.docs_examined = 0
        op.optimizations.count("preparedStatements")
        op.add_examined(self.keys_examined, self.docs_examined)
        op.lookup = self.plan


def _distinct(records: Iterable[Record]) -> Iterator[Record]:
    seen = set()
    for record in records:
        if record.rid not in seen:
            seen.add(record.rid)
            yield record


def _scanned(state: State, limit: int) -> Iterator[Record]:
    after = None
    while records := state.scan(after, limit):
        yield from records
        after = records[-1].rid


def context_of(collation: Collation | None) -> CompileContext:
    """Return the context for the parts of a statement that need no variables or scripts."""
    return DEFAULT_CONTEXT if collation is None else CompileContext(collation)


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
) -> Lookup | None:
    """Return the lookup for a filter, or None if the filter must be compiled and planned.

    That includes every invalid filter. The collection must satisfy `has_lookups`.
    """
    is_allowed = op.may_look_up and op.optimizations.allows("preparedStatements")
    found = parameterize(spec) if is_allowed and type(spec) is dict else None
    if found is None:
        return None
    (shape, spec), collection = found, state.collection
    cache, key = cache_of(collection), lookup_key(shape, wanted, hint, collation)
    plan: LookupPlan | None = cache.get(key)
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
    index = plan.index
    if index is None:
        if (shape or wanted != ()) and collection.count > KEYS_MAX:
            return None
    elif state is not collection and isinstance(state, Snapshot) and state.is_behind(index):
        return None
    ranges, others = plan.ranges(spec), None
    if plan.others:
        others = _compiled({name: spec[name] for name in plan.others}, collation)
    if ranges is None or (plan.others and others is None):
        return None
    return Lookup(state, plan, spec, ranges, others)


def _plan_by_id(
    collection: Collection, shape: FilterShape, spec: Document, collation: Collation | None
) -> LookupPlan | None:
    """Return the plan of a filter with an equality on `_id`, which the planner need not choose."""
    if ("_id", EQUALITY) not in shape or collection.id_index is None:
        return None
    plan = derive(collection.id_index, shape, (), collation)
    if plan is None or _compiled(spec, collation) is None:
        return None
    plan.summary = "IXSCAN { _id: 1 }"
    return plan


def _compiled(spec: Document, collation: Collation | None) -> Match | None:
    """Return the predicate of some conditions, or None unless they are valid and cheap."""
    if not _is_short(spec):
        return None
    try:
        compiled = compile_filter(spec, context_of(collation))
    except MongoError as error:
        without_traceback(error)
        return None
    if compiled.is_costly or compiled.has_expression or compiled.near or compiled.text:
        return None
    return compiled.matches


def _is_short(spec: Document) -> bool:
    """Return whether a filter is certain to compile and match without needing a pause."""
    pending: list[Any] = [spec]
    left = _RESIDUAL_VALUES_MAX
    for value in pending:
        left -= len(value)
        if left < 0:
            return False
        values = value.values() if type(value) is dict else value
        pending += [each for each in values if type(each) in (dict, list)]
    return True
