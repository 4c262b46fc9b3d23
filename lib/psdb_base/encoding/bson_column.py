"""A decoder for BSON columns (binary subtype 7), in which MongoDB compresses time-series buckets.

A column is a sequence of values, some of which may be missing. It consists of these items, and ends
with a zero byte:

- A *literal*: a BSON element with an empty name.
- A control byte from 0x80 to 0xDF and up to 16 Simple-8b words. Each word packs several integers,
  which are the differences between consecutive values or, for dates, timestamps and ObjectIds, the
  differences between those differences.
- A control byte from 0xF0 to 0xF2 and a reference document. Each scalar field of the reference has
  a column of its own, and their items are *interleaved* in the order in which a reader needs them.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from psdb_base.encoding import bson_codec
from psdb_base.encoding.exact_codec import check_depth
from psdb_base.errors import Code, MongoError
from psdb_base.limits import NESTING_MESSAGE_MAX


class Value(NamedTuple):
    """A BSON value: its type byte and its encoding."""

    kind: int
    data: bytes


_DOUBLE, _STRING, _OBJECT, _ARRAY, _BINARY, _OBJECT_ID, _BOOL, _DATE = 1, 2, 3, 4, 5, 7, 8, 9
_REGEX, _CODE, _INT32, _TIMESTAMP, _INT64, _DECIMAL = 11, 13, 16, 17, 18, 19
_FIXED_SIZES: Final = {
    1: 8,
    6: 0,
    7: 12,
    8: 1,
    9: 8,
    10: 0,
    16: 4,
    17: 8,
    18: 8,
    19: 16,
    127: 0,
    255: 0,
}
_PREFIXED_SIZES: Final = {2: 4, 3: 0, 4: 0, 5: 5, 12: 16, 13: 4, 14: 4, 15: 0}
"""For a type that starts with a length, the number of bytes that the length does not count."""
_INTEGERS: Final = frozenset({_BOOL, _DATE, _DECIMAL, _INT32, _INT64, _TIMESTAMP})
_DELTA_OF_DELTA: Final = frozenset({_DATE, _OBJECT_ID, _TIMESTAMP})
_OBJECT_ID_BYTES: Final = (11, 3, 10, 2, 9, 1, 0)
"""The counter and time bytes of an ObjectId, least significant first. The others do not change."""
_SCALES: Final = {0x8: None, 0x9: 1.0, 0xA: 10.0, 0xB: 100.0, 0xC: 1e4, 0xD: 1e8}
"""By a control byte's upper half, the factor that makes doubles integers. None means their bits."""
_INTERLEAVED_OBJECTS_ONLY, _INTERLEAVED, _INTERLEAVED_ARRAY = 0xF0, 0xF1, 0xF2

_SLOT_BITS: Final = dict(enumerate((1, 2, 3, 4, 5, 6, 7, 8, 10, 12, 15, 20, 30, 60), 1))
_EXTENDED_SLOTS: Final = {
    7: [(7, 0, 0), *((bits, 4, 1) for bits in (6, 7, 8, 9, 11, 14, 18, 28, 56))],
    8: [
        (8, 0, 0),
        *((bits, 4, 4) for bits in (8, 9, 11, 14, 18, 28, 56)),
        *((bits, 5, 4) for bits in (9, 11, 14, 18, 28, 56)),
    ],
}
"""By selector and extension: the bits of a slot and of its trailing zero count, and its unit."""
_RUN_SELECTOR: Final = 15
_RUN_UNIT: Final = 120


def decode(column: bytes) -> Iterator[Value | None]:
    """Yield a column's values, None for a missing one. Raises InvalidBSON (22) if malformed."""
    reader = _Reader(column)
    series = _Series(reader, None)
    try:
        while True:
            if series.has_pending:
                yield series.next()
            elif (control := reader.peek()) == 0:
                return
            elif _INTERLEAVED_OBJECTS_ONLY <= control <= _INTERLEAVED_ARRAY:
                yield from _decode_interleaved(reader)
                series = _Series(reader, None)
            else:
                yield series.next()
    except (ArithmeticError, LookupError, ValueError, struct.error) as error:
        raise MongoError(Code.INVALID_BSON, "Invalid BSON Column encoding") from error


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def peek(self) -> int:
        return self._data[self._position]

    def take(self, size: int) -> bytes:
        start = self._position
        if not 0 <= size <= len(self._data) - start:
            raise ValueError("the column is truncated")
        self._position += size
        return self._data[start : start + size]

    def value(self, kind: int) -> Value:
        if kind == _REGEX:
            pattern_end = self._data.index(0, self._position)
            size = self._data.index(0, pattern_end + 1) + 1 - self._position
        elif kind in _FIXED_SIZES:
            size = _FIXED_SIZES[kind]
        else:
            size = struct.unpack_from("<I", self._data, self._position)[0] + _PREFIXED_SIZES[kind]
        return Value(kind, self.take(size))


class _Series:
    """The decoding state of one scalar column."""

    def __init__(self, reader: _Reader, previous: Value | None) -> None:
        self._reader = reader
        self._pending: list[int | None] = []
        """The undecoded slots of the current item, last first."""
        self._scale: float | None = None
        self._start_from(previous)

    def _start_from(self, value: Value | None) -> None:
        self._previous = value
        self._number = 0 if value is None else _to_number(value, None)
        self._delta = 0
        self._last_slot: int | None = 0

    @property
    def has_pending(self) -> bool:
        return bool(self._pending)

    def next(self) -> Value | None:
        if not self._pending:
            (control,) = self._reader.take(1)
            if control >> 4 not in _SCALES:
                self._reader.take(1)  # the empty name
                self._start_from(self._reader.value(control))
                return self._previous
            self._load_words(control)
        slot = self._pending.pop()
        if slot is None:
            return None
        if self._previous is None:
            raise ValueError("a difference has no preceding value")
        delta = (slot >> 1) ^ -(slot & 1)  # zigzag encoding
        self._delta = self._delta + delta if self._previous.kind in _DELTA_OF_DELTA else delta
        if self._delta:
            self._number += self._delta
            self._previous = _from_number(self._number, self._previous, self._scale)
        return self._previous

    def _load_words(self, control: int) -> None:
        self._scale = _SCALES[control >> 4]
        if self._previous is not None and self._previous.kind == _DOUBLE:
            self._number = _to_number(self._previous, self._scale)
        for (word,) in struct.iter_unpack("<Q", self._reader.take(8 * ((control & 15) + 1))):
            self._pending += _unpack_word(word, self._last_slot)
            self._last_slot = self._pending[-1]
        self._pending.reverse()


def _unpack_word(word: int, last_slot: int | None) -> list[int | None]:
    """Return the slots of a Simple-8b word. A slot of all ones is a missing value."""
    selector, extension = word & 15, word >> 4 & 15
    if selector == _RUN_SELECTOR:
        return [last_slot] * (_RUN_UNIT * (extension + 1))
    if selector in _EXTENDED_SLOTS:
        start, (bits, count_bits, unit) = 8, _EXTENDED_SLOTS[selector][extension]
    else:
        start, bits, count_bits, unit = 4, _SLOT_BITS[selector], 0, 0
    ones, count_mask = (1 << bits) - 1, (1 << count_bits) - 1
    slots = (word >> shift & ones for shift in range(start, 65 - bits, bits))
    return [
        None if slot == ones else slot >> count_bits << unit * (slot & count_mask) for slot in slots
    ]


def _to_number(value: Value, scale: float | None) -> int:
    """Return the integer to which a value's differences are added."""
    kind, data = value
    if kind == _DOUBLE and scale is not None:
        scaled: float = struct.unpack("<d", data)[0] * scale
        whole = math.trunc(scaled)
        return whole + math.trunc(2 * (scaled - whole))  # halves are rounded away from zero
    if kind == _DOUBLE or kind in _INTEGERS:
        return int.from_bytes(data, "little", signed=True)
    if kind == _OBJECT_ID:
        return int.from_bytes(bytes(data[index] for index in _OBJECT_ID_BYTES), "little")
    if kind in (_STRING, _CODE) and len(text := data[4:-1]) <= 16 and text[:1] != b"\0":
        return int.from_bytes(text, "big")
    if kind == _BINARY and len(data[5:]) <= 16:
        return int.from_bytes(data[5:], "little")
    return 0


def _from_number(number: int, previous: Value, scale: float | None) -> Value:
    kind, data = previous
    if kind == _DOUBLE and scale is not None:
        data = struct.pack("<d", number / scale)
    elif kind == _DOUBLE or kind in _INTEGERS:
        data = _wrapped(number, len(data))
    elif kind == _OBJECT_ID:
        changed = dict(zip(_OBJECT_ID_BYTES, _wrapped(number, 7), strict=True))
        data = bytes(changed.get(index, byte) for index, byte in enumerate(data))
    elif kind in (_STRING, _CODE):
        text = _wrapped(number, 16)[::-1].lstrip(b"\0")
        data = struct.pack("<i", len(text) + 1) + text + b"\0"
    elif kind == _BINARY:
        data = data[:5] + _wrapped(number, len(data) - 5)
    else:
        raise ValueError("values of this type can only be repeated")
    return Value(kind, data)


def _wrapped(number: int, size: int) -> bytes:
    return (number & ((1 << 8 * size) - 1)).to_bytes(size, "little")


class _Container(NamedTuple):
    """An object or array of an interleaved section's reference document."""

    kind: int
    fields: list[tuple[str, _Node]]


type _Node = _Container | _Series


def _decode_interleaved(reader: _Reader) -> Iterator[Value | None]:
    (control,) = reader.take(1)
    containers = {_OBJECT} if control == _INTERLEAVED_OBJECTS_ONLY else {_OBJECT, _ARRAY}
    reference = reader.value(_ARRAY if control == _INTERLEAVED_ARRAY else _OBJECT)
    check_depth(reference.data, NESTING_MESSAGE_MAX)
    leaves: list[_Series] = []

    def build(value: Value) -> _Node:
        if value.kind in containers:
            fields = bson_codec.fields(value.data)
            return _Container(value.kind, [(name, build(Value(k, d))) for name, k, d in fields])
        leaves.append(_Series(reader, value))
        return leaves[-1]

    root = build(reference)
    while leaves[0].has_pending or reader.peek() != 0:
        yield _next_value(root)
    reader.take(1)


def _next_value(node: _Node) -> Value | None:
    """Decode one row. A container is missing if it has fields and all of them are missing."""
    if isinstance(node, _Series):
        return node.next()
    fields = [(name, value) for name, child in node.fields if (value := _next_value(child))]
    return Value(node.kind, document_of(fields)) if fields or not node.fields else None


def document_of(fields: list[tuple[str, Value]]) -> bytes:
    """Encode a document from its fields."""
    body = b"".join(b"%c%b\0%b" % (kind, name.encode(), data) for name, (kind, data) in fields)
    return struct.pack("<i", len(body) + 5) + body + b"\0"
