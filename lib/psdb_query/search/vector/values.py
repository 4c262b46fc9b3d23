"""Conversion of BSON arrays and binary vectors (subtype 9) to NumPy vectors.

A vector's dtype is float32, int8, or uint8 for bits that are packed eight to a byte.
"""

from __future__ import annotations

import struct
from functools import cached_property
from typing import Any, Final

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.numpy_import import np
from psdb_query.expressions.conversions.binary_vectors import (
    FLOAT32,
    INT8,
    PACKED_BIT,
    VECTOR_SUBTYPE,
)
from psdb_query.search.arrays import Array
from psdb_query.search.projection import ARRAY, BINARY

_DTYPES: Final[dict[int, np.dtype[Any]]] = {
    FLOAT32: np.dtype("<f4"),
    INT8: np.dtype("i1"),
    PACKED_BIT: np.dtype("u1"),
}
_NUMBERS: Final = frozenset((float, int, Int64))


class InvalidVectorError(ValueError):
    """A value is not a vector. The message completes a sentence that begins with its name."""


def read_vector(value: Any) -> Array:
    """Convert a BSON value to a vector, or raise InvalidVectorError. Elements may be infinite."""
    if type(value) is list:
        if not _NUMBERS.issuperset(map(type, value)):
            raise InvalidVectorError("must contain only numbers of type int, long or double")
        with np.errstate(over="ignore"):
            return np.array(value, np.float32)
    if type(value) is not Binary or value.subtype != VECTOR_SUBTYPE:
        raise InvalidVectorError("must be an array of numbers or a binary vector")
    dtype = _DTYPES.get(value[0]) if len(value) >= 2 else None
    if dtype is None or (len(value) - 2) % dtype.itemsize:
        raise InvalidVectorError("is a malformed binary vector")
    if value[1]:
        raise InvalidVectorError("must not have padding")
    return np.frombuffer(value, dtype, offset=2)


class ArrayPacker:
    """A `Rule` that turns an array of doubles into a binary vector, without Python floats.

    The elements of such an array are at fixed offsets. Any other value is left as it is.
    """

    def __init__(self, dimensions: int) -> None:
        self._dimensions = dimensions
        # Elements whose names have equally many digits are equally far apart.
        self._types: list[slice] = []
        self._name_ends: list[slice] = []
        at = 4
        for digits in range(1, len(str(dimensions - 1)) + 1):
            count = min(dimensions, 10**digits) - (10 ** (digits - 1) if digits > 1 else 0)
            stride = digits + 10
            self._types.append(slice(at, at + count * stride, stride))
            self._name_ends.append(slice(at + digits + 1, at + count * stride, stride))
            at += count * stride
        self._size = at + 1
        self._header = struct.pack("<i3B", 4 * dimensions + 2, VECTOR_SUBTYPE, FLOAT32, 0)

    @cached_property
    def _doubles(self) -> Array:
        return np.r_[tuple(self._name_ends)] + 1  # type: ignore[index]

    def __call__(self, kind: int, value: bytes) -> tuple[int, bytes]:
        if kind != ARRAY or len(value) != self._size:
            return kind, value
        markers = b"".join(map(value.__getitem__, self._types + self._name_ends))
        if markers != b"\1" * self._dimensions + bytes(self._dimensions):
            return kind, value
        doubles = np.ndarray(len(value) - 7, "<f8", value, strides=(1,))[self._doubles]
        with np.errstate(over="ignore", invalid="ignore"):
            return BINARY, self._header + doubles.astype("<f4").tobytes()


def is_bits(vector: Array) -> bool:
    """Return whether a vector, or a matrix of vectors, consists of packed bits."""
    return vector.dtype.char == "B"


def dimensions_of(vector: Array) -> int:
    return len(vector) * (8 if is_bits(vector) else 1)
