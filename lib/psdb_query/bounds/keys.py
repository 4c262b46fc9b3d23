"""Splitting an encoded compound index key into its components.

The encodings of `psdb_base.documents.order` are prefix-free, so their concatenation can be split
without delimiters. All bytes of a descending component are inverted.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents import order

_BIAS: Final = 2
_INVERTED: Final = bytes(255 - byte for byte in range(256))
_FIXED: Final[dict[int, int]] = {
    rank + _BIAS: size
    for rank, size in {
        order.RANK_MIN_KEY: 0,
        order.RANK_UNDEFINED: 0,
        order.RANK_NULL: 0,
        order.RANK_OBJECT_ID: 12,
        order.RANK_BOOL: 1,
        order.RANK_DATE: 8,
        order.RANK_TIMESTAMP: 8,
        order.RANK_MAX_KEY: 0,
    }.items()
}
"""The payload length for each type byte whose values have a fixed size."""
_NUMBER: Final = order.RANK_NUMBER + _BIAS
_STRING: Final = order.RANK_STRING + _BIAS
_OBJECT: Final = order.RANK_OBJECT + _BIAS
_ARRAY: Final = order.RANK_ARRAY + _BIAS
_BINARY: Final = order.RANK_BINARY + _BIAS
_REGEX: Final = order.RANK_REGEX + _BIAS
_DB_POINTER: Final = order.RANK_DB_POINTER + _BIAS
_CODE: Final = order.RANK_CODE + _BIAS
_POSITIVE: Final = 0x80
"""The smallest first byte of the encoded double of a non-negative number."""


def component_ends(key: bytes, descending: tuple[bool, ...]) -> list[int]:
    """Return the end offset of each component. The key may continue after the last one."""
    ends = []
    at = 0
    inverted: bytes | None = None
    for down in descending:
        if down:
            if inverted is None:
                inverted = key.translate(_INVERTED)
            at = component_end(inverted, at)
        else:
            at = component_end(key, at)
        ends.append(at)
    return ends


def split(key: bytes, descending: tuple[bool, ...]) -> list[bytes]:
    """Return the components of a key in the ascending encoding of `order.key`."""
    start = 0
    parts = []
    for end, down in zip(component_ends(key, descending), descending, strict=True):
        part = key[start:end]
        parts.append(part.translate(_INVERTED) if down else part)
        start = end
    return parts


def component_end(key: bytes, start: int) -> int:
    """Return the end offset of the ascending component that begins at `start`."""
    return _end(key[start], key, start + 1)


def _end(lead: int, key: bytes, at: int) -> int:
    """Return the end offset of a value, given its type byte and the offset of its payload."""
    size = _FIXED.get(lead)
    if size is not None:
        return at + size
    if lead == _NUMBER:
        return _number_end(key, at)
    if lead in (_STRING, _CODE):
        return key.index(b"\0\0", at) + 2
    if lead == _OBJECT:
        return _object_end(key, at)
    if lead == _ARRAY:
        while key[at]:
            at = _end(key[at], key, at + 1)
        return at + 1
    if lead == _BINARY:
        return at + 5 + int.from_bytes(key[at : at + 4], "big")
    if lead == _REGEX:
        return key.index(0, key.index(0, at) + 1) + 1
    if lead == _DB_POINTER:
        return at + 4 + int.from_bytes(key[at : at + 4], "big") + 12
    # Code with scope: the code string followed by the scope object.
    return _object_end(key, key.index(b"\0\0", at) + 3)


def _number_end(key: bytes, at: int) -> int:
    tail = at + 8
    if not key[tail]:
        return tail + 1
    stop = 0 if key[at] >= _POSITIVE else 255
    return key.index(stop, tail + 3) + 1


def _object_end(key: bytes, at: int) -> int:
    while key[at]:
        at = _end(key[at], key, key.index(0, at + 1) + 1)
    return at + 1
