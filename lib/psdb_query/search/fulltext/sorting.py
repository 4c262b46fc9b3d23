"""The order of results: the `sort` option, and the tokens of `searchAfter` and `searchBefore`.

Every sort key is reduced to one number per match, so that ordering and paging are array operations.
"""

from __future__ import annotations

import base64
import binascii
from bisect import bisect_left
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
from psdb_query.search.fulltext.columns import Array, KeywordColumn
from psdb_query.search.fulltext.matches import Matches, runs
from psdb_query.search.fulltext.searcher import Searcher
from psdb_query.search.fulltext.slices import batched, sorted_in_slices
from psdb_query.search.model import Steps, search_error
from psdb_query.search.options import NUMBER_TYPES, Options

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
    except (binascii.Error, MongoError):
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
    """The rank of each match's value among the distinct values of all matches.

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
                if type(values) is list:
                    return values[index]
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


def _ranked_values(searcher: Searcher, column: Any, values: Array) -> Steps[tuple[Any, Array]]:
    """Return the distinct values of a column's entries in order, and the rank of each entry."""
    unique, ranks = np.unique(values, return_inverse=True)
    if searcher.meter.scanned(8 * len(values)):
        yield
    if not isinstance(column, KeywordColumn):
        # NumPy sorts NaN last, and BSON first.
        shift = int(len(unique) > 0 and np.isnan(unique[-1]))
        return np.roll(unique, shift), (ranks + shift) % max(len(unique), 1)
    codes = yield from sorted_in_slices(
        unique.tolist(), column.distinct.__getitem__, searcher.meter
    )
    rank_of = np.empty(len(column.distinct), np.int64)
    ordered: list[Any] = []
    for batch in batched(codes):
        rank_of[batch] = np.arange(len(ordered), len(ordered) + len(batch))
        ordered += [column.distinct[code] for code in batch]
        if searcher.meter.spent(len(batch) // 2):
            yield
    return ordered, rank_of[values]


def _field_ranks(searcher: Searcher, matches: Matches, key: SortKey) -> Steps[_FieldRanks]:
    """Rank each match by its lowest value in an ascending sort, and by its highest otherwise."""
    assert key.path is not None
    if searcher.level.types_at(key.path).keys().isdisjoint(_SORTABLE):
        raise search_error(f"{key.path} is not indexed as sortable")
    among = searcher.mask(matches.docs)
    choose = np.fmax if key.descending else np.fmin
    ranks = np.full(len(matches.docs), np.nan)
    groups: list[tuple[str, Any]] = []
    count = 0

    def offer(docs: Array, offered: Array) -> None:
        starts = runs(docs)
        at = np.searchsorted(matches.docs, docs[starts])
        ranks[at] = choose(ranks[at], choose.reduceat(offered, starts))

    for kind in _SORTABLE:
        if (column := searcher.level.column(key.path, kind)) is not None:
            docs, values = searcher.entries(column, among)
            ordered, own_ranks = yield from _ranked_values(searcher, column, values)
            offer(docs, own_ranks + count)
            groups.append((kind, ordered))
            count += len(ordered)
    missing = count if key.missing_highest else -1
    if (nulls := searcher.level.column(key.path, "null")) is not None:
        docs, _ = searcher.entries(nulls, among)
        offer(docs, np.full(len(docs), missing))
    ranks[np.isnan(ranks)] = missing
    return _FieldRanks(ranks, groups, MaxKey() if key.missing_highest else None)


class Ordering:
    """The order of the matches of one search. Ties are broken by key, element and shard."""

    def __init__(
        self,
        keys: tuple[SortKey, ...],
        rankings: list[_ScoreRanks | _FieldRanks],
        tiebreakers: tuple[Array, Array],
        shard: str,
    ) -> None:
        self._signs = [-1 if key.descending else 1 for key in keys]
        self._rankings = rankings
        self.record_keys, self._elements = tiebreakers
        self._shard = shard
        signed = [sign * one.ranks for sign, one in zip(self._signs, rankings, strict=True)]
        self._columns = [*signed, *tiebreakers]

    def position(self, index: int) -> Position:
        values = [ranking.value(ranking.ranks[index]) for ranking in self._rankings]
        return Position(
            values, self.record_keys.item(index), self._elements.item(index), self._shard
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


def order_matches(
    searcher: Searcher, matches: Matches, keys: tuple[SortKey, ...], shard: str
) -> Steps[Ordering]:
    rankings: list[_ScoreRanks | _FieldRanks] = []
    for key in keys:
        if key.path is None:
            rankings.append(_ScoreRanks(matches.scores))
        else:
            rankings.append((yield from _field_ranks(searcher, matches, key)))
    level = searcher.level
    tiebreakers = searcher.snapshot.keys(level, matches.docs), level.ordinals(matches.docs)
    return Ordering(keys, rankings, tiebreakers, shard)
