"""Type names and one-line renderings of BSON values, as MongoDB's error messages show them."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.code import Code
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp

from psdb_base.documents.values import DBPointer, Missing, RawRegex, Symbol, Undefined, raw_bytes

TYPE_NAMES: Final[dict[type, str]] = {
    bool: "bool",
    bytes: "binData",
    dict: "object",
    float: "double",
    int: "int",
    list: "array",
    str: "string",
    type(None): "null",
    Binary: "binData",
    Code: "javascript",
    DBPointer: "dbPointer",
    DatetimeMS: "date",
    Decimal128: "decimal",
    Int64: "long",
    MaxKey: "maxKey",
    MinKey: "minKey",
    Missing: "missing",
    ObjectId: "objectId",
    RawRegex: "regex",
    Regex: "regex",
    Symbol: "symbol",
    Timestamp: "timestamp",
    Undefined: "undefined",
}
"""Python type of a BSON value → MongoDB's alias of its BSON type."""


def type_name(value: Any) -> str:
    """Return MongoDB's alias of a value's type (`"int"`, `"javascriptWithScope"`, `"missing"`)."""
    kind = type(value)
    if kind is Code and value.scope is not None:
        return "javascriptWithScope"
    if kind is int and not -0x80000000 <= value <= 0x7FFFFFFF:
        return "long"
    return TYPE_NAMES.get(kind, kind.__name__)


def format_double(value: float) -> str:
    """Format a double for a message: at most six digits, `1` for 1.0, `inf` and `nan`."""
    return f"{value:g}"


def number_text(value: float) -> str:
    """Format a double inside a document: at most 16 digits, with `.0` after an integer."""
    text = f"{value:.16g}"
    return text if "." in text else f"{text}.0"


def _object_text(value: dict[str, Any]) -> str:
    if not value:
        return "{}"
    return "{ " + ", ".join(f"{k}: {text_of(v)}" for k, v in value.items()) + " }"


def text_of(value: Any) -> str:
    """Render a value on one line as MongoDB's error messages do: `{ a: 1, b: [ "x" ] }`."""
    kind = type(value)
    if kind is dict:
        return _object_text(value)
    if kind is list:
        return "[ " + ", ".join(map(text_of, value)) + " ]" if value else "[]"
    if kind is str:
        return f'"{value}"'
    if kind is bool:
        return "true" if value else "false"
    if kind is float:
        return number_text(value)
    if value is None:
        return "null"
    return _scalar_text(value)


def _scalar_text(value: Any) -> str:
    kind = type(value)
    if kind is DatetimeMS:
        return f"new Date({int(value)})"
    if kind is ObjectId:
        return f"ObjectId('{value}')"
    if kind is Timestamp:
        return f"Timestamp({value.time}, {value.inc})"
    if kind is bytes or kind is Binary:
        subtype = getattr(value, "subtype", 0)
        if subtype == UUID_SUBTYPE and len(value) == 16:
            return f'UUID("{value.as_uuid()}")'
        return f"BinData({subtype}, {bytes(value).hex().upper()})"
    if kind is Regex or kind is RawRegex:
        return _regex_text(value)
    if kind is Code and value.scope is not None:
        return f"CodeWScope( {value}, {_object_text(value.scope)})"
    if kind is MinKey or kind is MaxKey:
        return kind.__name__
    if kind is Symbol:
        return str(value.name)
    if kind in (Missing, Undefined):
        return type_name(value)
    return str(value)


_FLAGS: Final = (
    ("i", re.IGNORECASE), ("l", re.LOCALE), ("m", re.MULTILINE), ("s", re.DOTALL),
    ("u", re.UNICODE), ("x", re.VERBOSE),
)  # fmt: skip


def _regex_text(value: Any) -> str:
    pattern = value.pattern
    text = pattern.decode("utf-8", "replace") if isinstance(pattern, bytes) else pattern
    if type(value) is RawRegex:
        return f"/{text}/{value.options}"
    return f"/{text}/" + "".join(letter for letter, flag in _FLAGS if value.flags & flag)


def value_text(value: Any) -> str:
    """Render the result of an expression as MongoDB's messages do: `{a: 1, b: ["x"]}`."""
    kind = type(value)
    if kind is dict:
        return "{" + ", ".join(f"{name}: {value_text(v)}" for name, v in value.items()) + "}"
    if kind is list:
        return "[" + ", ".join(map(value_text, value)) + "]"
    if kind is float:
        return format_double(value)
    if kind is DatetimeMS:
        return _date_text(int(value))
    if kind is ObjectId:
        return str(value)
    if kind is bytes or kind is Binary:
        return f'BinData({getattr(value, "subtype", 0)}, "{raw_bytes(value).hex().upper()}")'
    if kind is Code:
        scope = "" if value.scope is None else f", {_object_text(value.scope)}"
        return f'{"CodeWScope" if scope else "Code"}("{value}"{scope})'
    return "MISSING" if kind is Missing else text_of(value)


_YEAR_0_MS: Final = -62_167_219_200_000
_YEAR_1_MS: Final = -62_135_596_800_000
_YEAR_10000_MS: Final = 253_402_300_800_000
_CYCLE: Final = timedelta(days=146_097)
"""400 years, after which the calendar repeats."""


def _date_text(ms: int) -> str:
    if not _YEAR_0_MS <= ms < _YEAR_10000_MS:
        return "illegal date"
    since = timedelta(milliseconds=ms)
    if ms < _YEAR_1_MS:  # `datetime` cannot represent year 0
        return "0000" + _iso(since + _CYCLE)[4:]
    return _iso(since)


def _iso(since_1970: timedelta) -> str:
    moment = datetime(1970, 1, 1, tzinfo=UTC) + since_1970
    return f"{moment.replace(tzinfo=None).isoformat(timespec='milliseconds')}Z"
