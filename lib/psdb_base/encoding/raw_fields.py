"""Access to some top-level fields of an encoded document, without decoding the others.

The documents must be valid and have no duplicate field names, which holds for plain documents (see
`bson_codec.is_plain`). A substring search finds a name, and a regular expression then steps over
the preceding elements, which proves that the match is a top-level field. Both run in C.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable
from functools import cache
from typing import Final, TypeAlias

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.exact_codec import skip_value
from psdb_base.possessive import any_number_of
from psdb_base.scheduling.pausing import pace

Spans: TypeAlias = list[tuple[int, int]]
"""The start and end offsets of elements, in document order."""

_FIXED_SIZES: Final = {0x01: 8, 0x07: 12, 0x08: 1, 0x09: 8, 0x0A: 0, 0x10: 4, 0x11: 8, 0x12: 8}
_PREFIXED_SIZES: Final = {0x02: 4, 0x03: 0, 0x04: 0}
"""For strings, objects and arrays: the bytes that a value has in addition to its length prefix."""
_SHORT_VALUE_BYTES: Final = 100
_DECODED_BYTES_PER_FIELD: Final = 128
"""Decoding this many bytes takes about as long as locating one field."""
_INT32: Final = struct.Struct("<i")
_length_at: Final = _INT32.unpack_from


@cache
def _short_elements() -> re.Pattern[bytes]:
    """Return a pattern for a run of common, short elements, with one branch for each length."""

    def values(extra: int) -> bytes:
        lengths = range(max(1, 5 - extra), _SHORT_VALUE_BYTES)
        return b"|".join(rb"\x%02x\0\0\0.{%d}" % (size, size + extra - 4) for size in lengths)

    fixed = b"|".join(
        rb"\x%02x[^\0]*+.{%d}" % (kind, size + 1) for kind, size in _FIXED_SIZES.items()
    )
    pattern = any_number_of(rb"%b|\x02[^\0]*+\0(?:%b)|[\x03\x04][^\0]*+\0(?:%b)")
    return re.compile(pattern % (fixed, values(4), values(0)), re.DOTALL)


def skip_short_elements(raw: bytes, start: int, end: int) -> int:
    """Return the offset after the run of common, short elements in `raw[start:end]`."""
    return _short_elements().match(raw, start, end).end()  # type: ignore[union-attr]


class FieldSelector:
    """Extracts and replaces a fixed set of top-level fields."""

    __slots__ = ("_names",)

    def __init__(self, names: Iterable[str]) -> None:
        self._names = [name.encode() + b"\0" for name in dict.fromkeys(names)]

    def beats_decoding(self, raws: list[bytes]) -> bool:
        """Return whether selecting and decoding the fields is faster than decoding everything."""
        cost = _DECODED_BYTES_PER_FIELD * (len(self._names) + 0.5)  # the half is for the excerpt
        return sum(map(len, raws)) > len(raws) * cost

    def spans(self, raw: bytes) -> Spans:
        """Locate the selected fields that a document has."""
        spans = []
        at = 4
        for name in self._names:
            found = raw.find(name, 5) - 1
            if found < at:
                at = 4
            while found > 0:
                if at < found:
                    at = _short_elements().match(raw, at, found).end()  # type: ignore[union-attr]
                start, kind, value = at, raw[at], raw.index(0, at) + 1
                if kind in _FIXED_SIZES:
                    at = value + _FIXED_SIZES[kind]
                elif kind in _PREFIXED_SIZES:
                    at = value + _length_at(raw, value)[0] + _PREFIXED_SIZES[kind]
                else:
                    at = skip_value(raw, kind, value, len(raw))
                if start == found:
                    spans.append((start, at))
                    break
                if found < at:
                    found = raw.find(name, at + 1) - 1
                pace(1)
        spans.sort()
        return spans

    def select(self, raw: bytes) -> bytes:
        """Return a document of only the selected fields, in their original order."""
        return excerpt(raw, self.spans(raw))


def excerpt(raw: bytes, spans: Spans) -> bytes:
    """Return a document of only the given elements."""
    if len(spans) == 1:
        elements = raw[spans[0][0] : spans[0][1]]
    else:
        elements = b"".join([raw[start:end] for start, end in spans])
    return b"%b%b\0" % (_INT32.pack(len(elements) + 5), elements)


def splice(raw: bytes, spans: Spans, old: Document, new: Document) -> bytes:
    """Return a document in which the fields `old`, decoded from `spans`, have become `new`.

    Fields that both have stay in place, and the other fields of `new` are appended.
    """
    parts, at = [], 4
    for (start, end), (name, value) in zip(spans, old.items(), strict=True):
        if name not in new:
            parts.append(raw[at:start])
            at = end
        elif new[name] is not value:
            parts += raw[at:start], bson_codec.encode({name: new[name]})[4:-1]
            at = end
    parts.append(raw[at:-1])
    if added := {name: value for name, value in new.items() if name not in old}:
        parts.append(bson_codec.encode(added)[4:-1])
    elements = b"".join(parts)
    return b"%b%b\0" % (_INT32.pack(len(elements) + 5), elements)
