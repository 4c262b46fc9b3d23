"""The terms of a column that are within a few edits of a query term.

The search walks the trie of the sorted terms one level at a time, and abandons a branch as soon as
its prefix needs too many edits. All nodes of a level are handled together, as arrays.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import count
from typing import Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, spread
from psdb_query.search.options import Options
from psdb_query.search.segments.columns import TextColumn

_WIDTHS: Final = np.repeat([1, 2, 3, 4], [0xC0, 0x20, 0x10, 0x10])
"""The length of a UTF-8 character, by its first byte."""
_MASKS: Final = ((1 << 8 * _WIDTHS) - 1).astype(np.uint32)
_NO_CHARACTER: Final = 0xFF
_FAR: Final = 3
"""More edits than any query allows."""
_SCAN_RATIO: Final = 16
"""Once the nodes cover less than this fraction of the terms, only their own terms are examined."""


class Fuzzy(Struct, frozen=True):
    max_edits: int = 2
    prefix_length: int = 0
    max_expansions: int = 50


def parse_fuzzy(parent: Options) -> Fuzzy | None:
    if not parent.has("fuzzy"):
        return None
    with parent.child("fuzzy") as options:
        return Fuzzy(
            options.integer("maxEdits", 2, low=1, high=2),
            options.integer("prefixLength", 0),
            options.integer("maxExpansions", 50, low=1, high=1000),
        )


def similarity(edits: int, length: int) -> float:
    """Return Lucene's measure for two terms, of which the shorter has `length` characters."""
    if not edits:
        return 1.0
    return 1 - edits / length if length else -math.inf  # a stemmer can leave an empty term


class _Trie:
    """The nodes at one depth of the trie of some terms.

    Attributes:
        low, high: Each node's range of terms.
        size: The length of its prefix in bytes.
    """

    def __init__(self, column: TextColumn, low: int, high: int, prefix: bytes) -> None:
        terms = column.dictionary.load(low, high)
        self._first = low
        self._text, self._offsets = terms.text + bytes(3), terms.offsets
        self._words = np.ndarray(len(terms.text), "<u4", self._text, strides=(1,))
        self._shared = column.shared.read(low, high)
        self.low, self.high, self.size = np.array([[0], [high - low], [len(prefix)]])

    def are_terms(self) -> Array:
        """Return which prefixes are whole terms. Such a term is the first of its node."""
        return np.asarray(self._offsets[self.low + 1] - self._offsets[self.low] == self.size)

    def descend(self) -> tuple[Array, Array]:
        """Move to the children. Return their parents, and their characters as integers."""
        starts = self.low + self.are_terms()
        sizes = self.high - starts
        if sizes.sum() * _SCAN_RATIO > len(self._shared):
            pool = (self._shared <= int(self.size.max())).nonzero()[0]
            starts = pool.searchsorted(starts)
            sizes = pool.searchsorted(self.high) - starts
            candidates = pool[spread(starts, sizes)]
        else:
            candidates = spread(starts, sizes)
        parents = np.arange(len(sizes)).repeat(sizes)
        begins = self._shared[candidates] <= self.size[parents]
        self.low, parents = candidates[begins], parents[begins]
        self.high, size = self.high[parents], self.size[parents]
        np.minimum(self.high[:-1], self.low[1:], out=self.high[:-1])
        words = self._words[self._offsets[self.low] + size]
        first_bytes = words & 0xFF
        self.size = size + _WIDTHS[first_bytes]
        return parents, words & _MASKS[first_bytes]

    def retain(self, nodes: Array) -> None:
        self.low, self.high, self.size = self.low[nodes], self.high[nodes], self.size[nodes]

    def describe(self, nodes: Array, *, whole: bool) -> Iterator[tuple[bytes, int, int]]:
        """Yield prefixes with their range in the dictionary, or only their own term if `whole`."""
        low = self.low[nodes]
        high = low + 1 if whole else self.high[nodes]
        starts = self._offsets[low]
        slices = map(slice, starts.tolist(), (starts + self.size[nodes]).tolist())
        ranges = (low + self._first).tolist(), (high + self._first).tolist()
        return zip(map(self._text.__getitem__, slices), *ranges, strict=True)


class _Distances:
    """The last two rows of each node's table of edit distances. A transposition is one edit.

    Only the band of cells within `limit` of the diagonal can be that low, so only these are kept.
    """

    def __init__(self, query: str, limit: int) -> None:
        self._limit, self._length, self._depth = limit, len(query), 0
        characters = [int.from_bytes(character.encode(), "little") for character in query]
        padding = [_NO_CHARACTER] * (2 * limit + 2)
        self._query = np.array(padding[: limit + 1] + characters + padding, np.uint32)[:, None]
        self._row = np.array([_FAR] * limit + list(range(limit + 1)), np.int8)[:, None]
        self._previous_row = np.full_like(self._row, _FAR)
        self._characters = np.array([_NO_CHARACTER], np.uint32)

    def advance(self, parents: Array, characters: Array) -> Array:
        """Append a character to each parent's prefix. Keep and return the viable results."""
        window = self._query[self._depth : self._depth + 2 * self._limit + 2]
        self._depth += 1
        above, equal = self._row.take(parents, axis=1), window == characters
        row = above + ~equal[1:]
        np.minimum(row[:-1], above[1:] + 1, out=row[:-1])
        swapped = equal[:-1] & (window[1:] == self._characters[parents])
        np.minimum(row, self._previous_row.take(parents, axis=1) + 1, out=row, where=swapped)
        for cell in range(1, len(row)):
            np.minimum(row[cell], row[cell - 1] + 1, out=row[cell])
        viable = (row.min(axis=0) <= self._limit).nonzero()[0]
        self._row, self._previous_row = row.take(viable, axis=1), above.take(viable, axis=1)
        self._characters = characters[viable]
        return np.asarray(viable)

    def edits(self) -> Array | None:
        """Return each prefix's distance to the query, or None if their lengths differ too much."""
        cell = self._length - self._depth + self._limit
        return self._row[cell] if 0 <= cell < len(self._row) else None


def similar_terms(
    column: TextColumn, term: str, fuzzy: Fuzzy, prefix_lengths: range | None
) -> list[tuple[float, bytes, int, int]]:
    """Return each similar term: its negated similarity, its text and its range in the dictionary.

    Args:
        prefix_lengths: If given, every prefix of such a length counts as a term.
    """
    max_edits = fuzzy.max_edits if term else 0  # as in Lucene, an empty stem matches only itself
    prefix, rest = term[: fuzzy.prefix_length], term[fuzzy.prefix_length :]
    low, high = column.dictionary.with_prefix(prefix.encode())
    found: list[tuple[float, bytes, int, int]] = []
    if low == high:
        return found
    trie, distances = _Trie(column, low, high, prefix.encode()), _Distances(rest, max_edits)
    for length in count(len(prefix)):
        edits = distances.edits()
        if edits is not None and (prefix_lengths is None or length in prefix_lengths):
            close = edits <= max_edits
            nodes = (close & trie.are_terms() if prefix_lengths is None else close).nonzero()[0]
            ranks = [-similarity(number, min(length, len(term))) for number in range(_FAR)]
            described = trie.describe(nodes, whole=prefix_lengths is None)
            found += [
                (ranks[number], *node)
                for number, node in zip(edits[nodes].tolist(), described, strict=True)
            ]
        if length == len(term) + max_edits:
            break
        parents, characters = trie.descend()
        trie.retain(distances.advance(parents, characters))
        pace(100 + len(parents) // 4)
        if not len(trie.low):
            break
    return found
