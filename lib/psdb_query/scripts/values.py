"""Conversion between BSON values and the JSON protocol of the script worker process.

Values that JSON can represent are passed unchanged. Others are tagged objects `{"$": kind, ...}`
with a one-letter kind, as `lib/psdb_world/script_worker/prelude.js` reads and writes them. In
values sent to a script, a plain integer is an int32, and an integral double is tagged. In values
returned from a script, every plain number is a double, like all JavaScript numbers.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from typing import Any, Final

from bson.binary import Binary
from bson.code import Code as JavaScript
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp

from psdb_base.documents.repeated_names import keep_first
from psdb_base.documents.values import UNDEFINED, DBPointer, Missing, RawRegex, Symbol, Undefined
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.exact_codec import regex_options
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX

_WHOLE_MAX: Final = 2.0**31
_NOT_FINITE: Final = {"inf": "Infinity", "-inf": "-Infinity", "nan": "NaN"}
_INT32: Final = range(-(2**31), 2**31)


def to_script(value: Any) -> Any:
    """Convert a BSON value to the worker's JSON form."""
    kind = type(value)
    if kind is str or kind is bool or value is None:
        return value
    if kind is dict:
        value = keep_first(value)
        # Names that start with `$` or a digit sort before the colon. The first kind can be a tag or
        # a DBRef, and `JSON.parse` would reorder the second.
        if (value and min(value) < ":") or "__proto__" in value:
            return {"$": "m", "k": list(value), "v": [to_script(v) for v in value.values()]}
        return {name: to_script(field) for name, field in value.items()}
    if kind is list:
        return [to_script(item) for item in value]
    return _ENCODERS[kind](value)


def _encode_int(value: int) -> Any:
    return value if value in _INT32 else {"$": "l", "v": str(value)}


def _encode_double(value: float) -> Any:
    if value == value and not value.is_integer() and abs(value) < _WHOLE_MAX:
        return value
    return {"$": "d", "v": value if value - value == 0 else _NOT_FINITE[repr(value)]}


def _encode_binary(value: bytes) -> Any:
    subtype = value.subtype if isinstance(value, Binary) else 0
    return {"$": "b", "s": subtype, "v": base64.b64encode(value).decode()}


def _encode_regex(value: Any) -> Any:
    pattern, options = regex_options(value)
    return {"$": "r", "v": pattern, "o": "".join(letter for letter in options if letter in "imsu")}


_ENCODERS: Final[dict[type, Callable[[Any], Any]]] = {
    bytes: _encode_binary,
    float: _encode_double,
    int: _encode_int,
    Binary: _encode_binary,
    DBPointer: lambda v: {"$": "p", "c": v.namespace, "v": str(v.id)},
    DatetimeMS: lambda v: {"$": "t", "v": int(v)},
    Decimal128: lambda v: {"$": "n", "v": str(v)},
    Int64: lambda v: {"$": "l", "v": str(int(v))},
    JavaScript: lambda v: {"$": "c", "v": str(v)},
    MaxKey: lambda _v: {"$": "x", "v": 1},
    MinKey: lambda _v: {"$": "x", "v": -1},
    Missing: lambda _v: {"$": "u"},
    ObjectId: lambda v: {"$": "o", "v": str(v)},
    RawRegex: _encode_regex,
    Regex: _encode_regex,
    Symbol: lambda v: v.name,
    Timestamp: lambda v: {"$": "s", "t": v.time, "i": v.inc},
    Undefined: lambda _v: {"$": "u"},
}


def from_script(value: Any) -> Any:
    """Convert the worker's JSON form to a BSON value."""
    kind = type(value)
    if kind is int:
        return float(value)
    if kind is dict:
        if "$" in value:
            return _DECODERS[value["$"]](value)
        return {name: from_script(field) for name, field in value.items()}
    if kind is list:
        return [from_script(item) for item in value]
    return value


def function_result(value: Any, arguments: list[Any]) -> Any:
    """Convert the result of a function call to a BSON value.

    A script turns the integers of arrays into doubles, except in an object argument that it returns
    unmodified.
    """
    result = from_script(value)
    if type(result) is dict:
        for argument in arguments:
            if argument == result and encode(_with_double_elements(argument)) == encode(result):
                return argument
    return result


def check_result_size(result: Any, *, is_state: bool = False) -> Any:
    """Return a function's result, or the state of `$accumulator`, if it fits in a document."""
    if (
        type(result) in (dict, list, str)
        and len(encode({"": result})) > DOCUMENT_INTERNAL_BYTES_MAX
    ):
        code = Code.BSON_OBJECT_TOO_LARGE if type(result) is str else 17260
        raise MongoError(
            4545000 if is_state else code,
            f"The result of a JavaScript function exceeds {DOCUMENT_INTERNAL_BYTES_MAX} bytes",
        )
    return result


def _with_double_elements(value: Any) -> Any:
    if type(value) is dict:
        return {name: _with_double_elements(field) for name, field in value.items()}
    if type(value) is list:
        return [float(item) if type(item) is int else _with_double_elements(item) for item in value]
    return value


def _decode_object(value: Any) -> Any:
    return dict(zip(value["k"], map(from_script, value["v"]), strict=True))


def _decode_date(value: Any) -> DatetimeMS:
    if value["v"] == "NaN":  # an invalid date, which MongoDB stores as the epoch
        return DatetimeMS(0)
    return DatetimeMS(int(float(value["v"])))


_FLAGS: Final = {
    "i": re.IGNORECASE,
    "m": re.MULTILINE,
    "s": re.DOTALL,
    "u": re.UNICODE,
    "x": re.VERBOSE,
}


def _decode_regex(value: Any) -> Any:
    flags = 0
    for letter, flag in _FLAGS.items():
        if letter in value["o"]:
            flags |= flag
    return Regex(value["v"], flags)


def _decode_binary(value: Any) -> Any:
    data = base64.b64decode(value["v"])
    return data if value["s"] == 0 else Binary(data, value["s"])


_DECODERS: Final[dict[str, Callable[[Any], Any]]] = {
    "b": _decode_binary,
    "c": lambda v: JavaScript(v["v"]),
    "d": lambda v: float(v["v"]),
    "i": lambda v: int(v["v"]),
    "l": lambda v: Int64(v["v"]),
    "m": _decode_object,
    "n": lambda v: Decimal128(v["v"]),
    "o": lambda v: ObjectId(v["v"]),
    "p": lambda v: DBPointer(v["c"], ObjectId(v["v"])),
    "r": _decode_regex,
    "s": lambda v: Timestamp(int(v["t"]), int(v["i"])),
    "t": _decode_date,
    "u": lambda _v: UNDEFINED,
    "x": lambda v: MaxKey() if v["v"] > 0 else MinKey(),
}
