"""The order of results: the `sort` option, and the tokens of `searchAfter` and `searchBefore`.

Every sort key is reduced to one number per match, so that ordering and paging are array operations.
The ordinals of terms serve as these numbers, but are comparable only within a segment. Each segment
is therefore ordered on its own, and the results are merged as they are read.
"""

from __future__ import annotations

import base64
import binascii
import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.max_key import MaxKey
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array, runs
from psdb_query.search.fulltext.index.keywords import DECODERS
from psdb_query.search.fulltext.matching.matches import Matches
from psdb_query.search.fulltext.matching.searcher import Searcher
from psdb_query.search.model import search_error
from psdb_query.search.options import NUMBER_TYPES, Options
from psdb_query.search.segments.segment import SegmentView
from psdb_query.search.segments.snapshot import Placed
from psdb_query.search.slices import pace_elements

_SORTABLE: Final = ("number", "token", "uuid", "objectId", "boolean", "date")
"""The kinds of columns, in BSON's order of their types."""

_KEYS_MAX: Final = 32
_BLOCK_MIN: Final = 128
_BLOCK_MAX: Final = 32_768


class SortKey(Struct, frozen=True):
    """A field, or the score if `path` is None."""

    path: str | None
    descending: bool
    missing_highest: bool = False


BY_SCORE: Final = (SortKey(None, descending=True),)


def parse_sort(options: Options) -> tuple[SortKey, ...]:
    if not 0 < len(options.raw) <= _KEYS_MAX:
        raise options.error(f"must have between 1 and {_KEYS_MAX} fields")
    return tuple(_parse_key(options, path) for path in options.raw)


def _is_descending(options: Options, name: str, default: int | None = None) -> bool:
    direction = options.value(name, default)
    if type(direction) not in NUMBER_TYPES or direction not in (1, -1):
        raise options.error("must be 1 or -1", name)
    return bool(direction == -1)


def _parse_key(sort: Options, path: str) -> SortKey:
    if type(sort.value(path)) is not dict:
        return SortKey(path, _is_descending(sort, path))
    with sort.child(path) as options:
        if options.has("$meta"):
            options.choice("$meta", ("searchScore",))
            return SortKey(None, _is_descending(options, "order", -1))
        highest = options.choice("noData", ("lowest", "highest"), "lowest") == "highest"
        return SortKey(path, _is_descending(options, "order"), highest)


class Position(Struct, frozen=True):
    """The place of a result in the order: its sort values, and the tiebreakers in sequence."""

    values: list[Any]
    key: int
    element: int
    shard: str

    def to_token(self) -> str:
        fields = {"v": self.values, "k": Int64(self.key), "e": self.element, "s": self.shard}
        return base64.b64encode(bson_codec.encode(fields)).decode()

    def to_bytes(self, keys: tuple[SortKey, ...]) -> bytes:
        """Return bytes whose ascending order is the result order."""
        parts = [
            order.descending(order.key(value)) if key.descending else order.key(value)
            for key, value in zip(keys, self.values, strict=True)
        ]
        return b"".join([*parts, order.key([self.key, self.element, self.shard])])


def parse_token(options: Options, name: str, keys: tuple[SortKey, ...]) -> Position:
    token = options.string(name)
    try:
        fields = bson_codec.decode(base64.b64decode(token.encode(), validate=True))
    except binascii.Error, MongoError:
        fields = {}
    if [type(fields.get(field)) for field in "vkes"] != [list, Int64, int, str]:
        raise options.error("is not a valid searchSequenceToken", name)
    values = fields["v"]
    if len(values) != len(keys) or any(
        key.path is None and type(value) is not float
        for key, value in zip(keys, values, strict=True)
    ):
        raise options.error("is a token of a search with a different sort", name)
    return Position(values, int(fields["k"]), fields["e"], fields["s"])


class _ScoreRanks:
    def __init__(self, scores: Array) -> None:
        self.ranks = scores.astype(float)

    def value(self, rank: float) -> Any:
        return float(rank)

    def rank(self, value: Any) -> float:
        return float(value)


class _FieldRanks:
    """The rank of each match's value among the distinct values of a segment.

    Attributes:
        groups: For each column, its kind and its distinct values in ascending order.
    """

    def __init__(self, ranks: Array, groups: list[tuple[str, Any]], missing: Any) -> None:
        self.ranks = ranks
        self._groups = groups
        self._missing = missing

    def value(self, rank: float) -> Any:
        index = int(rank)
        for kind, values in self._groups:
            if 0 <= index < len(values):
                if kind in DECODERS:
                    return DECODERS[kind](values[index])
                return DatetimeMS(values.item(index)) if kind == "date" else values.item(index)
            index -= len(values)
        return self._missing

    def rank(self, value: Any) -> float:
        """Return the rank of a value, which lies between two ranks if no match has it."""
        count = sum(len(values) for _, values in self._groups)
        ranks = range(-1, count) if self._missing is None else range(count + 1)
        sought = order.key(value)
        rank = ranks.start + bisect_left(ranks, sought, key=lambda at: order.key(self.value(at)))
        return rank if rank in ranks and order.key(self.value(rank)) == sought else rank - 0.5


def _ranked_values(kind: str, placed: Placed, values: Array) -> tuple[Any, Array]:
    """Return ascending distinct values that include those of some entries, and each one's rank."""
    if kind in DECODERS:
        return placed.column.dictionary.load(), values.astype(np.int64)
    unique, ranks = np.unique(values, return_inverse=True)
    # NumPy sorts NaN last, and BSON first.
    shift = int(len(unique) > 0 and np.isnan(unique[-1]))
    return np.roll(unique, shift), (ranks + shift) % max(len(unique), 1)


def _field_ranks(
    columns: dict[str, Placed], matched: Array, among: Array, key: SortKey
) -> _FieldRanks:
    """Rank each match by its lowest value in an ascending sort, and by its highest otherwise.

    Args:
        columns: Those of one segment, by kind.
        matched: The matching documents of that segment.
        among: The mask of all matching documents.
    """
    choose = np.fmax if key.descending else np.fmin
    ranks = np.full(len(matched), np.nan)
    groups: list[tuple[str, Any]] = []
    count = 0

    def offer(docs: Array, offered: Array) -> None:
        starts = runs(docs)
        at = slice(None) if len(starts) == len(matched) else matched.searchsorted(docs[starts])
        best = offered if len(starts) == len(docs) else choose.reduceat(offered, starts)
        ranks[at] = choose(ranks[at], best)

    for kind in _SORTABLE:
        if kind in columns:
            docs, values = columns[kind].entries(among)
            ordered, own_ranks = _ranked_values(kind, columns[kind], values)
            offer(docs, own_ranks + count)
            groups.append((kind, ordered))
            count += len(ordered)
    missing = count if key.missing_highest else -1
    if "null" in columns:
        docs, _ = columns["null"].entries(among)
        offer(docs, np.full(len(docs), missing))
    ranks[np.isnan(ranks)] = missing
    return _FieldRanks(ranks, groups, MaxKey() if key.missing_highest else None)


class _RankedMatches:
    """The order of matches with comparable ranks. Ties are broken by key, element and shard."""

    def __init__(
        self,
        keys: tuple[SortKey, ...],
        rankings: list[_ScoreRanks | _FieldRanks],
        tiebreakers: tuple[Array, Array],
        shard: str,
    ) -> None:
        self._signs = [-1 if key.descending else 1 for key in keys]
        self._rankings = rankings
        self._record_keys, self._elements = tiebreakers
        self._shard = shard
        signed = [sign * one.ranks for sign, one in zip(self._signs, rankings, strict=True)]
        self._columns = [*signed, *tiebreakers]

    def position(self, index: int) -> Position:
        values = [ranking.value(ranking.ranks[index]) for ranking in self._rankings]
        return Position(
            values, self._record_keys.item(index), self._elements.item(index), self._shard
        )

    def indexes(self, start: Position | None, *, backward: bool, hint: int) -> Iterator[int]:
        """Yield the matches beyond a position, sorting only as many as are read."""
        columns = [-column for column in self._columns] if backward else self._columns
        remaining = (
            np.ones(len(columns[0]), bool) if start is None else self._beyond(start, backward)
        )
        size = min(max(hint, _BLOCK_MIN), _BLOCK_MAX)
        while len(candidates := np.flatnonzero(remaining)):
            block = _smallest(columns, candidates, size)
            yield from block[np.lexsort([column[block] for column in reversed(columns)])].tolist()
            remaining[block] = False
            size = min(8 * size, _BLOCK_MAX)

    def _beyond(self, start: Position, backward: bool) -> Array:
        ranks = [
            sign * ranking.rank(value)
            for sign, ranking, value in zip(self._signs, self._rankings, start.values, strict=True)
        ]
        shard_is_beyond = self._shard < start.shard if backward else self._shard > start.shard
        beyond = np.full(len(self._columns[0]), shard_is_beyond)
        bounds = [*ranks, start.key, start.element]
        for column, bound in zip(reversed(self._columns), reversed(bounds), strict=True):
            beyond = (column < bound if backward else column > bound) | ((column == bound) & beyond)
        return beyond


def _smallest(columns: list[Array], candidates: Array, count: int) -> Array:
    """Select the first `count` candidates in lexicographic order, in linear time."""
    if len(candidates) <= count or not columns:
        return candidates
    values = columns[0][candidates]
    threshold = np.partition(values, count - 1)[count - 1]
    below = candidates[values < threshold]
    tied = _smallest(columns[1:], candidates[values == threshold], count - len(below))
    return np.concatenate((below, tied))


class Ordering:
    """The order of the matches of one search.

    Args:
        groups: The order within each range of the matches, by the index at which it starts.
    """

    def __init__(
        self, keys: tuple[SortKey, ...], record_keys: Array, groups: dict[int, _RankedMatches]
    ) -> None:
        self._keys = keys
        self.record_keys = record_keys
        self._groups = groups
        self._starts = list(groups)

    def position(self, index: int) -> Position:
        start = self._starts[bisect_right(self._starts, index) - 1]
        return self._groups[start].position(index - start)

    def indexes(self, start: Position | None, *, backward: bool, hint: int) -> Iterator[int]:
        """Yield the matches beyond a position."""
        streams = [
            map(first.__add__, group.indexes(start, backward=backward, hint=hint))
            for first, group in self._groups.items()
        ]
        if len(streams) == 1:
            return streams[0]
        return iter(heapq.merge(*streams, key=self._merge_key, reverse=backward))

    def _merge_key(self, index: int) -> bytes:
        return self.position(index).to_bytes(self._keys)


def order_matches(
    searcher: Searcher, matches: Matches, keys: tuple[SortKey, ...], shard: str
) -> Ordering:
    snapshot, level, docs = searcher.snapshot, searcher.level.number, matches.docs
    record_keys, elements = searcher.keys(docs), snapshot.ordinals(level, docs)
    columns: dict[tuple[str, SegmentView], dict[str, Placed]] = {}
    paths = [key.path for key in keys if key.path is not None]
    for path in paths:
        if searcher.level.types_at(path).keys().isdisjoint(_SORTABLE):
            raise search_error(f"{path} is not indexed as sortable")
        for kind in (*_SORTABLE, "null"):
            for placed in searcher.columns(path, kind):
                columns.setdefault((path, placed.view), {})[kind] = placed
    among = searcher.mask(docs if paths else None)
    groups = {}
    for at, part in snapshot.split(level, docs) if paths else [(0, slice(0, len(docs)))]:
        rankings: list[_ScoreRanks | _FieldRanks] = []
        for key in keys:
            if key.path is None:
                rankings.append(_ScoreRanks(matches.scores[part]))
                continue
            own = columns.get((key.path, snapshot.views[at]), {})
            rankings.append(_field_ranks(own, docs[part], among, key))
            pace_elements(8 * sum(len(one.column.docs) for one in own.values()))
        tiebreakers = record_keys[part], elements[part]
        groups[part.start] = _RankedMatches(keys, rankings, tiebreakers, shard)
    return Ordering(keys, record_keys, groups)
