"""A skip scan over the series of an index.

A series is a run of entries with equal leading fields, which the next field orders. In the
automatic index of a time series, those are the metadata and the time. The scan seeks from each
series to the next, and decides the conditions on any part of the leading fields with one of its
documents. What remains is a range of keys in each series that matches.

This costs more than it saves if the series are short or their matches rare, so every search has a
budget. The caller keeps its original plan if that runs out. So it does if an update moves entries
during a pause: unlike the scan that it replaces, the search could miss those or find them twice.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import chain, islice, takewhile
from operator import itemgetter
from typing import Final
from weakref import WeakKeyDictionary

from psdb_base.documents import order
from psdb_base.scheduling.pausing import pace, paced, pausable
from psdb_query.bounds.index import Predicates
from psdb_query.bounds.keys import component_ends
from psdb_query.bounds.ranges import PREFIX_END, key_ranges
from psdb_query.filters import Filter, tree
from psdb_query.filters.filter import walk
from psdb_shardsvr.planning.indexes import Access
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import Selector
from psdb_store.indexes.index import Index
from psdb_store.records.record import Record
from psdb_store.records.states import Committed, sees_latest

type Entry = tuple[bytes, int]

_CHUNK_MIN: Final = 4
_CHUNK_MAX: Final = 1024
_SEEK_STEPS: Final = 50
_FETCH_STEPS: Final = 20
_HELD_BYTES_MAX: Final = 16 * 1024 * 1024
_BY_VALUE: Final = frozenset((
    tree.And, tree.Compare, tree.ElemMatchObject, tree.ElemMatchValue, tree.In, tree.Nor, tree.Not,
    tree.Or, tree.Size,
))  # fmt: skip
"""The conditions that cannot distinguish values with equal keys, as `$type` does 1 and 1.0."""
_COUNTED: Final[WeakKeyDictionary[Index, dict[int, tuple[int, int]]]] = WeakKeyDictionary()
"""By the number of leading fields: the series at which a scan gave up, and the entries then."""


class AbandonedError(Exception):
    """A search has exceeded its budget, or its index has changed."""


class Work:
    """The work of a search.

    Attributes:
        budget: The documents that it may still fetch.
        misses_left: How many of those the filter may reject. Unlike the budget, this does not
            grow with the expected result, which a rare filter never reaches.
    """

    def __init__(self) -> None:
        self.keys = self.documents = self._held_bytes = 0
        self.budget = self.misses_left = 0.0

    def spend(self, fetches: float) -> None:
        self.budget -= fetches
        if self.budget < 0:
            raise AbandonedError

    def miss(self, count: int) -> None:
        self.misses_left -= count
        if self.misses_left < 0:
            raise AbandonedError

    def hold(self, records: list[Record]) -> list[Record]:
        self._held_bytes += sum([len(record.raw) for record in records])
        if self._held_bytes > _HELD_BYTES_MAX:
            raise AbandonedError
        return records


def is_within(path: str, fields: Iterable[str]) -> bool:
    """Return whether a path is one of some fields, or a part of one."""
    return any(f"{path}.".startswith(f"{field}.") for field in fields)


class SeriesScan:
    """The series of an index that may have matches. Its methods raise `AbandonedError`.

    Args:
        query: Its filter must not be able to fail.
        access: An index with one entry for each document, and with the query's collation.
        length: The number of leading fields.

    Attributes:
        prefixes: The leading key components of each series, after `find`.
        is_exact: Whether all entries in their ranges match, after `find`.
    """

    @pausable
    def __init__(self, query: Query, access: Access, length: int, work: Work) -> None:
        self._query, self._access, self._length, self._work = query, access, length, work
        self.index = access.index
        self.descending = tuple(column.descending for column in access.columns[: length + 1])
        self._selector = Selector(query, query.filter)
        following = slice(length, length + 1)
        self._ranges = key_ranges(access.bounds.fields[following], access.columns[following]).ranges
        self.prefixes: list[bytes] = []
        self.is_exact = False
        self._updates, self._removals = query.collection.updates, self.index.removals
        if isinstance(query.state, Committed) and query.state.hides_updates:
            raise AbandonedError  # their commit would move entries, and change neither counter

    @pausable
    def find(self, predicates: Predicates, most: int) -> None:
        """Find the series that satisfy the conditions on the leading fields, among `most`."""
        query, access = self._query, self._access
        samples = self._samples(most // max(1, len(self._ranges)))
        decided = {
            number: node
            for number, node in enumerate(paced(predicates.conjuncts))
            if self._is_constant(node)
        }
        known = decided.keys() | access.bounds.answered
        is_whole = len(access.columns) == len(self.descending)
        self.is_exact = is_whole and len(known) == len(predicates.conjuncts)
        if not decided:
            self.prefixes = list(samples)
            return
        condition = Filter({}, tree.And(tuple(decided.values())), query.filter.context)
        selector = Selector(query, condition)
        self._work.documents += len(samples)
        self.prefixes = [
            prefix
            for prefix, record in paced(samples.items(), _FETCH_STEPS)
            if selector.matches(record)
        ]

    @pausable
    def _is_constant(self, node: tree.Node) -> bool:
        """Return whether a condition has the same result for all documents of a series."""
        fields = list(self.index.key_pattern)[: self._length]
        kinds = set(map(type, paced(walk(node)))) - _BY_VALUE
        if not kinds <= {tree.Exists, tree.ExprNode, tree.Regex}:
            return False
        if self.index.collation is not None and any(map(_has_pattern, paced(walk(node)))):
            return False  # a pattern ignores the collation
        paths = Filter({}, node, self._query.filter.context).paths
        if kinds - {tree.Regex} and not paths.isdisjoint(fields):
            return False  # null and a missing field have one key
        return all(is_within(path, fields) for path in paths)

    @pausable
    def _samples(self, most: int) -> dict[bytes, Record]:
        """Return a record of each series within the bounds, by its prefix."""
        access, length, entries = self._access, self._length, self.index.entry_count
        bounds = key_ranges(access.bounds.fields[:length], access.columns[:length])
        low, high = (bounds.ranges[0][0], bounds.ranges[-1][1]) if bounds.ranges else (b"", b"")
        has_points = any(field.is_points for field in access.bounds.fields[:length])
        is_whole = not has_points and self.index.count(low, high) == entries  # as with `$ne`
        counted = _COUNTED.setdefault(self.index, {}) if is_whole else {}
        series, entries_then = counted.get(length, (0, 0))
        if most <= series and 2 * entries > entries_then:
            raise AbandonedError
        samples: dict[bytes, Record] = {}
        for _ in range(most + 1):
            if low >= high or not (pairs := self._read(low, high, None, 1)):
                return samples
            key, rid = pairs[0]
            is_inside, low = bounds.ahead(key)
            if is_inside:  # no pause may separate an entry from the version that has its key
                prefix = key[: component_ends(key, self.descending[:length])[-1]]
                (samples[prefix],), low = self._query.state.get_all([rid]), prefix + PREFIX_END
        counted[length] = most, entries
        raise AbandonedError

    @pausable
    def _read(
        self, low: bytes, high: bytes, after: Entry | None, limit: int, *, reverse: bool = False
    ) -> list[Entry]:
        self._pace(_SEEK_STEPS + limit)
        pairs = self._query.state.index_scan(
            self.index, low, high, after=after, limit=limit, reverse=reverse
        )
        self._work.keys += len(pairs)
        return pairs

    @pausable
    def _pace(self, steps: int) -> None:
        """Pause ahead of a read, and check that each document still has its one key."""
        pace(steps)
        index, collection = self.index, self._query.collection
        if collection.dropped or collection.indexes.get(index.name) is not index or index.multikey:
            raise AbandonedError
        if collection.updates != self._updates and index.removals != self._removals:
            raise AbandonedError

    @pausable
    def count(self, most: float) -> int:
        """Count up to `most` entries in the ranges. For a snapshot, that is only an estimate."""
        total = 0
        for prefix in self.prefixes:
            for low, high in self._ranges:
                self._pace(_SEEK_STEPS)
                self.is_exact &= sees_latest(self._query.state)
                if (total := total + self.index.count(prefix + low, prefix + high)) > most:
                    raise AbandonedError
        return total

    @pausable
    def chunks(self, prefix: bytes, *, reverse: bool = False) -> Iterator[list[Entry]]:
        """Yield the entries in the ranges of a series, in growing chunks."""
        size = _CHUNK_MIN
        for start, stop in self._ranges[:: -1 if reverse else 1]:
            low, high, after = prefix + start, prefix + stop, None
            while pairs := self._read(low, high, after, size, reverse=reverse):
                yield pairs
                if len(pairs) < size:
                    break
                after, size = pairs[-1], min(4 * size, _CHUNK_MAX)

    @pausable
    def leading(self, prefixes: list[bytes], count: int, *, ascending: bool) -> list[Record]:
        """Return the first `count` matches of some series together, their ties, and maybe more."""
        reverse = ascending == self.descending[-1]
        inputs = []
        for prefix in prefixes:  # the merge could not pause between these seeks
            entries = self._ordered(prefix, reverse=reverse)
            inputs.append(chain(list(islice(entries, 1)), entries))
        merged = iter(inputs[0] if len(inputs) == 1 else merge(*inputs, key=itemgetter(0)))
        examined = 0
        found: list[Record] = []
        while len(found) < count:
            size = min(max(count, examined) - len(found), _CHUNK_MAX)
            if not (chunk := list(islice(merged, size))):
                return found
            found += self.fetch([entry for _, entry in chunk])
            examined += size
        last = chunk[-1][0]
        ties = takewhile(lambda pair: pair[0] == last, merged)
        while chunk := list(islice(ties, _CHUNK_MAX)):
            found += self.fetch([entry for _, entry in chunk])
        return found

    @pausable
    def _ordered(self, prefix: bytes, *, reverse: bool) -> Iterator[tuple[bytes, Entry]]:
        """Yield the entries of a series, each after a key by which they ascend."""
        start, descending = len(prefix), self.descending[-1:]
        for pairs in self.chunks(prefix, reverse=reverse):
            for key, rid in pairs:
                part = key[start : start + component_ends(key[start:], descending)[0]]
                yield order.descending(part) if reverse else part, (key, rid)

    @pausable
    def fetch(self, entries: list[Entry]) -> list[Record]:
        """Return the matches among some entries."""
        state, work = self._query.state, self._work
        work.spend(len(entries))
        work.documents += len(entries)
        self._pace(_FETCH_STEPS * len(entries))
        state.warm(records := state.get_all([rid for _, rid in entries]))
        found = self._selector.select(records)
        work.miss(len(records) - len(found))
        return work.hold(found)


def _has_pattern(node: tree.Node) -> bool:
    return type(node) is tree.Regex or (type(node) is tree.In and bool(node.regexes))
