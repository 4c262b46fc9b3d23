"""Conversion between arrays and binary vectors (binData subtype 9), for `$convert`.

A vector consists of a byte for the element type, a byte for the number of unused bits in its last
byte, and the elements: single bits, signed bytes or single-precision floats.
"""

from __future__ import annotations

import struct
from array import array
from typing import Any, Final

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_query.expressions.conversions.binary_text import subtype_of
from psdb_query.sizes import check_array_length

VECTOR_SUBTYPE: Final = 9
PACKED_BIT: Final = 0x10
INT8: Final = 0x03
FLOAT32: Final = 0x27
_INT8_RANGE: Final = range(-128, 128)


def write_vector(values: list[Any], byte_order: str) -> Binary:
    """Pack an array with the narrowest element type. `byte_order` is a `struct` prefix."""
    element_type = _element_type(values)
    padding = 0
    if element_type == PACKED_BIT:
        padding = -len(values) % 8
        bits = "".join("1" if value else "0" for value in values) + "0" * padding
        data = int(bits or "0", 2).to_bytes(len(bits) // 8, "big")
    elif bool in map(type, values):
        code, target = (16003, "int") if element_type == INT8 else (16005, "double")
        raise MongoError(code, f"can't convert from BSON type bool to {target}")
    elif element_type == INT8:
        data = array("b", map(int, values)).tobytes()
    else:
        # Unlike `struct`, `array` rounds a double that is too large to infinity.
        data = struct.pack(f"{byte_order}{len(values)}f", *array("f", values))
    return Binary(bytes((element_type, padding)) + data, VECTOR_SUBTYPE)


def _element_type(values: list[Any]) -> int:
    for value in values:
        if type(value) not in (bool, float, int):
            raise MongoError(
                Code.CONVERSION_FAILURE,
                "Converting array to BinData requires an array with numeric or bool content",
            )
        if type(value) is int and value not in _INT8_RANGE:
            raise MongoError(
                Code.CONVERSION_FAILURE,
                "Converting a BSON array with integers larger than INT8 is not supported.",
            )
    if all(type(value) is not float and value in (0, 1) for value in values):
        return PACKED_BIT
    is_int8 = all(-128 <= value <= 127 and value == int(value) for value in values)
    return INT8 if is_int8 else FLOAT32


def read_vector(value: bytes, byte_order: str) -> list[Any]:
    """Unpack a vector. Raises ConversionFailure (241) only if it has another subtype."""
    if subtype_of(value) != VECTOR_SUBTYPE:
        raise MongoError(
            Code.CONVERSION_FAILURE,
            "Conversion from binData to array is only supported for bindata with the vector "
            "subtype",
        )
    if not value:
        return []
    if len(value) < 2:
        raise MongoError(10506601, "binData length invalid")
    element_type, padding, data = value[0], value[1], value[2:]
    if element_type not in (FLOAT32, INT8, PACKED_BIT):
        raise MongoError(
            10506600,
            "Invalid dType for provided BinData vector. Valid options are 0x10 for PACKED_BIT, "
            "0x03 for INT8, or 0x27 for FLOAT32.",
        )
    if padding > (7 if element_type == PACKED_BIT else 0):
        raise MongoError(
            10506606, "Padding must be between 0 and 7 for PACKED_BIT vectors, or 0 otherwise"
        )
    if element_type == PACKED_BIT:
        count = max(0, 8 * len(data) - padding)
        check_array_length(count, "$convert")
        return [bit == "1" for bit in f"{int.from_bytes(data):0{8 * len(data)}b}"[:count]]
    if element_type == INT8:
        check_array_length(len(data), "$convert")
        return array("b", data).tolist()
    if len(data) % 4:
        raise MongoError(
            10506602,
            "BinData vector of type FLOAT32 was malformed - expected to have at least four bytes "
            "left to read a FLOAT32 array element.",
        )
    return list(struct.unpack(f"{byte_order}{len(data) // 4}f", data))
