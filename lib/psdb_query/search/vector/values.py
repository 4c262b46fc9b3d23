"""Conversion of BSON arrays and binary vectors (subtype 9) to NumPy vectors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.numpy_import import np
from psdb_query.expressions.binary_vectors import FLOAT32, INT8, PACKED_BIT, VECTOR_SUBTYPE

if TYPE_CHECKING:
    from numpy.typing import NDArray

Array: TypeAlias = "NDArray[Any]"
"""A vector's dtype is float32, int8, or uint8 for bits that are packed eight to a byte."""

_DTYPES: Final[dict[int, np.dtype[Any]]] = {
    FLOAT32: np.dtype("<f4"),
    INT8: np.dtype("i1"),
    PACKED_BIT: np.dtype("u1"),
}
_NUMBERS: Final = frozenset((float, int, Int64))


class InvalidVectorError(ValueError):
    """A value is not a vector. The message completes a sentence that begins with its name."""


def read_vector(value: Any) -> Array:
    """Convert a BSON value to a vector of finite elements, or raise InvalidVectorError."""
    if type(value) is list:
        if not _NUMBERS.issuperset(map(type, value)):
            raise InvalidVectorError("must contain only numbers of type int, long or double")
        with np.errstate(over="ignore"):
            vector = np.array(value, np.float32)
    elif type(value) is Binary and value.subtype == VECTOR_SUBTYPE:
        dtype = _DTYPES.get(value[0]) if len(value) >= 2 else None
        if dtype is None or (len(value) - 2) % dtype.itemsize:
            raise InvalidVectorError("is a malformed binary vector")
        if value[1]:
            raise InvalidVectorError("must not have padding")
        vector = np.frombuffer(value, dtype, offset=2)
    else:
        raise InvalidVectorError("must be an array of numbers or a binary vector")
    if not np.isfinite(vector).all():
        raise InvalidVectorError("must contain only finite numbers in the range of float32")
    return vector


def is_bits(vector: Array) -> bool:
    """Return whether a vector, or a matrix of vectors, consists of packed bits."""
    return bool(vector.dtype == np.uint8)


def dimensions_of(vector: Array) -> int:
    return len(vector) * (8 if is_bits(vector) else 1)
