"""Sorted term dictionaries.

A term is a byte string. Text is in UTF-8, whose byte order is the order of code points.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import chain, compress, count, pairwise
from typing import Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, boundaries, joined
from psdb_query.search.segments.paged import PagedArray, packed, paged

_SAMPLE_STRIDE: Final = 128
_MERGED_TERMS: Final = 4096
"""The approximate number of terms in one step of a merge."""
_COMPARED_TERMS: Final = 65_536


class Terms:
    """Distinct terms in ascending order, in memory.

    Attributes:
        text: The concatenated terms.
        offsets: The start of each term in `text`, and the end of the last.
    """

    __slots__ = ("_offsets", "offsets", "text")

    def __init__(self, text: bytes, offsets: Array) -> None:
        self.text = text
        self.offsets = offsets
        self._offsets = offsets.data

    def __len__(self) -> int:
        return len(self._offsets) - 1

    def __getitem__(self, ordinal: int) -> bytes:
        return self.text[self._offsets[ordinal] : self._offsets[ordinal + 1]]

    def between(self, start: int, stop: int) -> list[bytes]:
        text = self.text
        return [text[low:high] for low, high in pairwise(self._offsets[start : stop + 1])]


def _lengths(terms: Sequence[bytes]) -> Array:
    return np.fromiter(map(len, terms), np.int32, len(terms))


def terms_of(ascending: Sequence[bytes]) -> Terms:
    return Terms(b"".join(ascending), boundaries(_lengths(ascending)))


class Dictionary(Struct, frozen=True, array_like=True):
    """`Terms` in pages.

    Attributes:
        samples: Every `stride`th term of a large dictionary, so that a lookup reads few pages.
    """

    text: PagedArray
    offsets: PagedArray
    samples: Dictionary | None
    stride: int

    def __len__(self) -> int:
        return self.offsets.length - 1

    def load(self, start: int = 0, stop: int | None = None) -> Terms:
        """Return the terms in a range of ordinals, by default all."""
        offsets = self.offsets.read(start, None if stop is None else stop + 1)
        low = offsets.item(0)
        return Terms(self.text.read_bytes(low, offsets.item(-1)), offsets - low if low else offsets)

    def locate(self, term: bytes) -> tuple[int, int]:
        """Return the ordinals of the first term that is not lower, and the first that is higher."""
        start, stop = 0, len(self)
        if self.samples is not None:
            _, following = self.samples.locate(term)
            start, stop = max(following - 1, 0) * self.stride, min(following * self.stride, stop)
        terms = self.load(start, stop)
        at = bisect_left(terms, term)
        return start + at, start + at + (at < len(terms) and terms[at] == term)

    def with_prefix(self, prefix: bytes) -> tuple[int, int]:
        """Return the range of the terms that begin with a prefix. All must be UTF-8."""
        return self.locate(prefix)[0], self.locate(prefix + b"\xff")[0]


def dictionary_of(terms: Terms) -> Dictionary:
    text, offsets = paged(np.frombuffer(terms.text, np.uint8)), packed(terms.offsets)
    samples = None
    if len(terms) > _SAMPLE_STRIDE and text.page_count + offsets.page_count > 2:
        sampled = [terms[ordinal] for ordinal in range(0, len(terms), _SAMPLE_STRIDE)]
        samples = dictionary_of(terms_of(sampled))
    return Dictionary(text, offsets, samples, _SAMPLE_STRIDE)


def merge_terms(sources: list[Terms], used: list[Array]) -> tuple[Terms, list[Array]]:
    """Return the union of the terms that the masks `used` select.

    The arrays of the result hold the new ordinal of each term of a source, or 0 if it is unused.
    """
    if len(sources) == 1 and used[0].all():
        return sources[0], [np.arange(len(sources[0]))]
    stride = max(1, _MERGED_TERMS // len(sources))
    samples = sorted(terms[at] for terms in sources for at in range(stride, len(terms), stride))
    ordinals = [np.zeros(len(terms), np.int32) for terms in sources]
    starts = [0] * len(sources)
    texts, lengths, total = [], [], 0
    for bound in [*samples[len(sources) - 1 :: len(sources)], None]:
        stops = [len(terms) if bound is None else bisect_left(terms, bound) for terms in sources]
        chosen = [
            list(compress(terms.between(start, stop), mask[start:stop].tolist()))
            for terms, mask, start, stop in zip(sources, used, starts, stops, strict=True)
        ]
        merged = sorted(dict.fromkeys(chain.from_iterable(chosen)))
        ordinal_of = dict(zip(merged, count(total))).__getitem__
        for new, mask, some, start, stop in zip(ordinals, used, chosen, starts, stops, strict=True):
            new[start:stop][mask[start:stop]] = np.fromiter(map(ordinal_of, some), np.int32)
        texts.append(b"".join(merged))
        lengths.append(_lengths(merged))
        total += len(merged)
        pace(10 * len(sources) + sum(stops) - sum(starts))
        starts = stops
    return Terms(b"".join(texts), boundaries(joined(lengths))), ordinals


def shared_prefixes(terms: Terms, count_work: Callable[[int], None]) -> Array:
    """Return the bytes, in whole characters, that each term has in common with the previous one.

    These lengths describe the trie of the terms: below a node at depth d, a child begins at each
    term that shares at most d bytes.

    Args:
        count_work: Receives the number of elements of each pass, like `pace_elements`.
    """
    text = np.frombuffer(terms.text, np.uint8)
    shared = np.zeros(len(terms), np.int32)
    for start in range(1, len(terms), _COMPARED_TERMS):
        offsets = terms.offsets[start - 1 : start + _COMPARED_TERMS + 1].astype(np.int64)
        previous, own = offsets[:-2], offsets[1:-1]
        lengths = shared[start : start + len(own)]
        undecided, depth = np.arange(len(own)), 0
        # A term is higher than the previous one, so it cannot end first.
        while len(undecided):
            left, right = previous[undecided] + depth, own[undecided]
            byte = text[right + depth]
            lengths[undecided[byte & 0xC0 != 0x80]] = depth
            undecided = undecided[(left < right) & (text[left] == byte)]
            depth += 1
            count_work(len(left))
    return shared
