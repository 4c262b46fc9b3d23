"""The selection of a keyword column's entries by value, through the ordinals of its terms."""

from __future__ import annotations

from bisect import bisect_left

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array
from psdb_query.search.segments.terms import Dictionary
from psdb_query.search.slices import batched


def equal_to(dictionary: Dictionary, ordinals: Array, terms: list[bytes]) -> Array:
    """Return which ordinals stand for one of some terms."""
    if len(terms) == 1:
        low, high = dictionary.locate(terms[0])
        return ordinals == low if low < high else np.zeros(len(ordinals), bool)
    wanted, known = np.zeros(len(dictionary), bool), dictionary.load()
    for batch in batched(terms):
        for term in batch:
            at = bisect_left(known, term)
            if at < len(known) and known[at] == term:
                wanted[at] = True
        pace(4 * len(batch))
    return wanted.take(ordinals)


def within(dictionary: Dictionary, ordinals: Array, bounds: dict[str, bytes]) -> Array:
    """Return which ordinals stand for terms that satisfy bounds named gt, gte, lt or lte."""
    start, stop = 0, len(dictionary)
    for name, term in bounds.items():
        low, high = dictionary.locate(term)
        if name.startswith("gt"):
            start = max(start, high if name == "gt" else low)
        else:
            stop = min(stop, low if name == "lt" else high)
    return np.asarray((ordinals >= start) & (ordinals < stop))
