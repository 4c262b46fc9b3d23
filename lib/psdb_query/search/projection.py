"""The part of an encoded document that an index reads.

An index decodes only this part, and recognizes by its hash that a write has not changed it.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from typing import Final

from psdb_base.encoding.exact_codec import skip_value
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.scheduling.pausing import pace

type Rule = Callable[[int, bytes], tuple[int, bytes] | None]
"""Converts the BSON type and the bytes of a value, or returns None to omit the value."""

OBJECT: Final = 0x03
ARRAY: Final = 0x04
BINARY: Final = 0x05
_SELECTED_FIELDS_MAX: Final = 16
"""Beyond this, a search for each name is slower than a walk over all fields."""
_INT32: Final = struct.Struct("<i")


def keep(kind: int, value: bytes) -> tuple[int, bytes]:
    return kind, value


def omit(_kind: int, _value: bytes) -> None:
    return None


class Projection:
    """A `Rule` that applies to an object, or to each object in an array. Other values are kept.

    Args:
        fields: The rule of each named field.
        keeps_others: Whether the other fields are kept.
    """

    def __init__(self, fields: Mapping[str, Rule], *, keeps_others: bool = False) -> None:
        self._others: Rule = keep if keeps_others else omit
        self._fields = {
            name.encode(): rule for name, rule in fields.items() if rule is not self._others
        }
        self._selector = None
        if not keeps_others and len(self._fields) <= _SELECTED_FIELDS_MAX:
            self._selector = FieldSelector(map(bytes.decode, self._fields))
        self._only_selects = all(rule is keep for rule in self._fields.values())

    def of(self, raw: bytes, *, is_plain: bool) -> bytes:
        """Project a stored document. For `is_plain`, see `bson_codec.is_plain`."""
        if self._selector is not None and is_plain:
            raw = self._selector.select(raw)
            if self._only_selects:
                return raw
        return self(OBJECT, raw)[1]

    def __call__(self, kind: int, value: bytes) -> tuple[int, bytes]:
        if kind not in (OBJECT, ARRAY) or (self._others is keep and not self._fields):
            return kind, value
        elements = bytearray()
        at, end = 4, len(value) - 1
        while at < end:
            start = value.index(0, at) + 1
            name, stop = value[at + 1 : start - 1], skip_value(value, value[at], start, end)
            rule = self if kind == ARRAY else self._fields.get(name, self._others)
            if rule is not omit and (found := rule(value[at], value[start:stop])) is not None:
                elements += b"%c%b\0%b" % (found[0], name, found[1])
            at = stop
            pace(2)
        return kind, b"".join((_INT32.pack(len(elements) + 5), elements, b"\0"))
