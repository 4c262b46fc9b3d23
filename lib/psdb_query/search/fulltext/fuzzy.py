"""The terms of a column that are within a few edits of a query term."""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_query.search.fulltext.columns import TextColumn, view
from psdb_query.search.fulltext.slices import BATCH, Meter
from psdb_query.search.model import Steps
from psdb_query.search.options import Options

_LENGTH_BITS: Final = 8
_LENGTH_MASK: Final = (1 << _LENGTH_BITS) - 1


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


def edit_distance(first: str, second: str, limit: int) -> int:
    """Return the number of edits, or `limit + 1` if it is larger. A transposition is one edit."""
    if first == second:
        return 0
    if limit == 0 or abs(len(first) - len(second)) > limit:
        return limit + 1
    common, shorter = 0, min(len(first), len(second))
    while common < shorter and first[common] == second[common]:
        common += 1
    if common == shorter:
        return abs(len(first) - len(second))
    first, second = first[common:], second[common:]
    rests = [(first[1:], second[1:]), (first[1:], second), (first, second[1:])]
    if first[:2] == second[1::-1]:
        rests.append((first[2:], second[2:]))
    return 1 + min([edit_distance(a, b, limit - 1) for a, b in rests])


def _signature(term: str) -> int:
    """Pack the term's length and a hashed set of its characters into 64 bits."""
    signature = min(len(term), _LENGTH_MASK)
    for character in set(term):
        signature |= 1 << (_LENGTH_BITS + ord(character) % (64 - _LENGTH_BITS))
    return signature


def _similarity(edits: int, length: int) -> float:
    if not edits:
        return 1.0
    return 1 - edits / length if length else -math.inf  # a stemmer can leave an empty term


def similar_terms(
    column: TextColumn, term: str, fuzzy: Fuzzy, meter: Meter
) -> Steps[list[tuple[str, float]]]:
    """Return the terms within the edit distance and their similarity, the most similar first."""
    count = len(column.terms)
    while (done := len(column.signatures)) < count:
        terms = column.terms[done : done + BATCH]
        column.signatures.extend(map(_signature, terms))
        if meter.spent(2 * len(terms)):
            yield
    # An edit adds at most one character to the set, and removes at most one.
    signatures = view(column.signatures).copy()
    characters, own = signatures >> _LENGTH_BITS, np.uint64(_signature(term) >> _LENGTH_BITS)
    lengths = (signatures & _LENGTH_MASK).astype(np.int16)
    candidates = np.flatnonzero(
        (np.abs(lengths - min(len(term), _LENGTH_MASK)) <= fuzzy.max_edits)
        & (np.bitwise_count(characters & ~own) <= fuzzy.max_edits)
        & (np.bitwise_count(~characters & own) <= fuzzy.max_edits)
    )
    meter.add(100, elements=count)
    prefix, rest = term[: fuzzy.prefix_length], term[fuzzy.prefix_length :]
    similar = []
    for index in candidates.tolist():
        other = column.terms[index]
        if other.startswith(prefix):
            edits = edit_distance(rest, other[len(prefix) :], fuzzy.max_edits)
            if edits <= fuzzy.max_edits:
                similar.append((other, _similarity(edits, min(len(term), len(other)))))
        if meter.spent(len(other)):
            yield
    return sorted(similar, key=lambda pair: (-pair[1], pair[0]))
