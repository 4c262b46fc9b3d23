"""Access to some top-level fields of an encoded document, without decoding the others.

The documents must be valid and have no duplicate field names, which holds for plain documents (see
`bson_codec.is_plain`). A substring search finds a name, and a regular expression then steps over
the preceding elements, which proves that the match is a top-level field. Both run in C.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from itertools import chain
from typing import Final

from psdb_base.encoding.exact_codec import skip_value
from psdb_base.encoding.short_elements import FIXED_SIZES, short_elements
from psdb_base.scheduling.pausing import pace

type Spans = list[tuple[int, int]]
"""The start and end offsets of elements, in document order."""

_PREFIXED_SIZES: Final = {0x02: 4, 0x03: 0, 0x04: 0}
"""For strings, objects and arrays: the bytes that a value has in addition to its length prefix."""
_DECODED_BYTES_PER_FIELD: Final = 128
"""Decoding this many bytes takes about as long as locating one field."""
_SEARCHED_BYTES_PER_STEP: Final = 4096
"""Searching this many bytes takes about as long as stepping over one element."""
_BLIND_STEPS_MAX: Final = 16
_INT32: Final = struct.Struct("<i")
_length_at: Final = _INT32.unpack_from


def locate(raw: bytes, name: bytes, at: int, end: int) -> tuple[int, int] | None:
    """Return the span of an element of one container, given its name with the final NUL.

    The search begins with the element at offset `at`, and the container ends at `end`.
    """
    # A search would read all of a long string or binary value, which one step skips.
    if steps := (end - at) // _SEARCHED_BYTES_PER_STEP:
        steps = min(steps, _BLIND_STEPS_MAX)
    found = at if steps and at < end - 1 else raw.find(name, at + 1, end) - 1
    while found > 0:
        if at < found:
            at = short_elements().match(raw, at, found).end()  # type: ignore[union-attr]
        start, kind, value = at, raw[at], raw.index(0, at) + 1
        if kind in FIXED_SIZES:
            at = value + FIXED_SIZES[kind]
        elif kind in _PREFIXED_SIZES:
            at = value + _length_at(raw, value)[0] + _PREFIXED_SIZES[kind]
        else:
            at = skip_value(raw, kind, value, end)
        if start == found and (not steps or raw.startswith(name, start + 1)):
            return start, at
        if found < at:
            steps = steps and steps - 1
            found = at if steps and at < end - 1 else raw.find(name, at + 1, end) - 1
        pace(1)
    return None


class FieldSelector:
    """Extracts a fixed set of top-level fields."""

    __slots__ = ("_names",)

    def __init__(self, names: Iterable[str]) -> None:
        self._names = [name.encode() + b"\0" for name in dict.fromkeys(names)]

    @property
    def worthwhile_bytes(self) -> float:
        """The size of a document above which selecting its fields is faster than decoding it."""
        return _DECODED_BYTES_PER_FIELD * (len(self._names) + 0.5)  # the half is for the excerpt

    def beats_decoding(self, raws: list[bytes]) -> bool:
        """Return whether selecting and decoding the fields is faster than decoding everything."""
        return sum(map(len, raws)) > len(raws) * self.worthwhile_bytes

    def spans(self, raw: bytes) -> Spans:
        """Locate the selected fields that a document has."""
        spans = []
        at, end = 4, len(raw)
        for name in self._names:
            span = locate(raw, name, at, end) or locate(raw, name, 4, at + 1)
            if span is not None:
                spans.append(span)
                at = span[1]
        spans.sort()
        return spans

    def select(self, raw: bytes) -> bytes:
        """Return a document of only the selected fields, in their original order."""
        return excerpt(raw, self.spans(raw))

    def select_all(self, raw: bytes) -> bytes:
        """Like `select`, for a document that may have duplicate field names."""
        spans = []
        for name in self._names:
            at = 4
            while (span := locate(raw, name, at, len(raw))) is not None:
                spans.append(span)
                at = span[1]
        return excerpt(raw, sorted(spans))

    def omit(self, raw: bytes) -> bytes:
        """Return a document of all other fields."""
        edges = [4, *chain.from_iterable(self.spans(raw)), len(raw) - 1]
        return excerpt(raw, list(zip(edges[::2], edges[1::2], strict=True)))


def excerpt(raw: bytes, spans: Spans) -> bytes:
    """Return a document of only the given elements."""
    if len(spans) == 1:
        elements = raw[spans[0][0] : spans[0][1]]
    else:
        elements = b"".join([raw[start:end] for start, end in spans])
    return b"%b%b\0" % (_INT32.pack(len(elements) + 5), elements)
