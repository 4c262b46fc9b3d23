"""`$serializeEJSON` and `$deserializeEJSON`, which add and remove Extended JSON type wrappers.

Both work on BSON values, not on text. They follow MongoDB's dialect and error messages, which
differ from the Extended JSON specification that `psdb_base.encoding.extjson` implements for data
files.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Any, Final

from bson.binary import OLD_BINARY_SUBTYPE
from bson.code import Code as JavaScript
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base.documents.values import MISSING, UNDEFINED, DBPointer, Document, Symbol, raw_bytes
from psdb_base.encoding.exact_codec import make_regex, regex_options
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.dates import calendar
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.conversions.binary_text import (
    UUID_SUBTYPE,
    BinarySyntaxError,
    make_binary,
    read_binary,
    subtype_of,
    write_binary,
)
from psdb_query.expressions.conversions.number_text import (
    NumberSyntaxError,
    decimal_text,
    double_text,
    read_decimal,
    read_double,
    read_integer,
)
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    compile_named,
    constant,
    derive,
)
from psdb_query.expressions.dates.date_strings import iso_text
from psdb_query.numeric import INT32_MAX, INT32_MIN, INT64_MAX, INT64_MIN
from psdb_query.sizes import check_expanded
from psdb_query.steps import counted_if_long

_JSON_SCALARS: Final = frozenset(("bool", "double", "int", "long", "null", "string"))
_ISO_DATES: Final = range(32_535_215_999_000)
"""The dates that the relaxed format writes as text: from 1970 to the end of the year 3000."""


# Serialization


def _serialize(value: Any, *, relaxed: bool) -> Any:
    kind = type_name(value)
    if kind == "object":
        return {name: _serialize(field, relaxed=relaxed) for name, field in paced(value.items())}
    if kind == "array":
        return [_serialize(element, relaxed=relaxed) for element in counted_if_long(value)]
    if relaxed and kind in _JSON_SCALARS and (kind != "double" or math.isfinite(value)):
        return value
    if relaxed and kind == "date" and int(value) in _ISO_DATES:
        return {"$date": iso_text(int(value))}
    return _WRITERS[kind](value) if kind in _WRITERS else value


def _write_binary(value: Any) -> Document:
    data, subtype = raw_bytes(value), subtype_of(value)
    if subtype == UUID_SUBTYPE and len(data) == 16:
        return {"$uuid": write_binary(value, "uuid")}
    return {"$binary": {"base64": write_binary(value, "base64"), "subType": f"{subtype:x}"}}


def _write_regex(value: Any) -> Document:
    pattern, options = regex_options(value)
    return {"$regularExpression": {"pattern": pattern, "options": options}}


_WRITERS: Final[dict[str, Callable[[Any], Document]]] = {
    "binData": _write_binary,
    "date": lambda value: {"$date": {"$numberLong": str(int(value))}},
    "dbPointer": lambda value: {"$dbPointer": {"$ref": value.namespace, "$id": str(value.id)}},
    "decimal": lambda value: {"$numberDecimal": decimal_text(value)},
    "double": lambda value: {"$numberDouble": double_text(value)},
    "int": lambda value: {"$numberInt": str(value)},
    "javascript": lambda value: {"$code": str(value)},
    "javascriptWithScope": lambda value: {
        "$code": str(value),
        "$scope": _serialize(value.scope, relaxed=False),
    },
    "long": lambda value: {"$numberLong": str(int(value))},
    "maxKey": lambda _value: {"$maxKey": 1},
    "minKey": lambda _value: {"$minKey": 1},
    "objectId": lambda value: {"$oid": str(value)},
    "regex": _write_regex,
    "symbol": lambda value: {"$symbol": value.name},
    "timestamp": lambda value: {"$timestamp": {"t": Int64(value.time), "i": Int64(value.inc)}},
    "undefined": lambda _value: {"$undefined": True},
}


# Deserialization


def _failure(message: str) -> MongoError:
    return MongoError(Code.CONVERSION_FAILURE, message)


def _deserialize(value: Any) -> Any:
    kind = type_name(value)
    if kind == "object":
        return _read_object(value)
    if kind == "array":
        return [_deserialize(element) for element in counted_if_long(value)]
    if kind not in _JSON_SCALARS:
        raise _failure(
            f"Extended JSON cannot contain BSON-only types: {kind} is not available in JSON"
        )
    return value


def _read_object(value: Document) -> Any:
    first = next(iter(value), "")
    if first in _READERS:
        if len(value) > 1:
            raise _failure(f"{first} object contains additional fields")
        return _READERS[first](first, value[first])
    if first in ("$code", "$scope") and "$code" in value and (len(value) == 1 or "$scope" in value):
        return _read_code(value)
    for name in value:
        if name in _READERS or name in ("$code", "$id", "$ref", "$scope"):
            raise _failure(f"{name} must be the first field in the object")
    return {name: _deserialize(field) for name, field in paced(value.items())}


def _typed(name: str, value: Any, *kinds: str) -> Any:
    if type_name(value) not in kinds:
        raise _failure(f"{name} value must be of type {' or '.join(kinds)}")
    return value


def _members(name: str, value: Any, fields: tuple[str, str], *kinds: str) -> list[Any]:
    """Return the two fields of a wrapper's object."""
    _typed(name, value, "object")
    members = [_typed(f"{name}.{field}", value.get(field), *kinds) for field in fields]
    if len(value) > len(fields):
        raise _failure(
            f"{name} object contains additional fields, expected {' and '.join(fields)} only"
        )
    return members


def _read_integer(name: str, value: Any) -> int:
    """Parse an integer, with C's prefixes for hexadecimal and octal."""
    digits = _typed(name, value, "string").lstrip("+-").lower()
    base = 16 if digits.startswith("0x") else 8 if digits.startswith("0") else 10
    try:
        if name == "$numberInt":
            return read_integer(value, INT32_MIN, INT32_MAX, base)
        return Int64(read_integer(value, INT64_MIN, INT64_MAX, base))
    except NumberSyntaxError:
        raise _failure(f"{name} value must be a string specifying an integer") from None


def _read_real(name: str, value: Any) -> Any:
    text = _typed(name, value, "string")
    invalid = _failure(
        f"{name} value must be a string specifying a number, NaN, Infinity or -Infinity"
    )
    if "n" in text.lower() and text not in ("-Infinity", "Infinity", "NaN"):
        raise invalid
    try:
        return read_double(text) if name == "$numberDouble" else read_decimal(text)
    except NumberSyntaxError:
        raise invalid from None


def _read_object_id(name: str, value: Any) -> ObjectId:
    if len(_typed(name, value, "string")) != 24:
        raise _failure(f"{name} must be a 24 character hexadecimal string")
    if not re.fullmatch("[0-9a-fA-F]*", value):
        raise _failure(f"{name} value must be a valid objectId")
    return ObjectId(value)


def _read_uuid(name: str, value: Any) -> Any:
    try:
        return read_binary(_typed(name, value, "string"), "uuid", UUID_SUBTYPE)
    except BinarySyntaxError:
        raise _failure("$uuid value must be a valid UUID string") from None


def _read_binary(name: str, value: Any) -> Any:
    text, subtype_text = _members(name, value, ("base64", "subType"), "string")
    if not re.fullmatch("[0-9a-fA-F]{1,2}", subtype_text):
        raise _failure("$binary.subType must be a hex representation of a single byte")
    try:
        data = read_binary(text, "base64", 0)
    except BinarySyntaxError:
        raise _failure("$binary.base64 must be a valid base64 encoded string") from None
    subtype = int(subtype_text, 16)
    if subtype == OLD_BINARY_SUBTYPE:
        prefix, data = data[:4], data[4:]
        if prefix != len(data).to_bytes(4, "little"):
            raise _failure("$binary of subtype 2 must begin with the length of its data")
    return make_binary(data, subtype)


_ISO_DATE: Final = re.compile(
    r"(?P<year>\d{4})-(?P<month>0[1-9]|1[0-2])-(?P<day>0[1-9]|[12]\d|3[01])"
    r"T(?P<hour>[01]\d|2[0-3]):(?P<minute>[0-5]\d)(?::(?P<second>[0-5]\d)(?:\.(?P<ms>\d{1,3}))?)?"
    r"(?:Z|(?P<sign>[+-])(?P<zone_hour>[01]\d|2[0-3]):?(?P<zone_minute>[0-5]\d))",
    re.ASCII,
)


def _read_date(name: str, value: Any) -> DatetimeMS:
    if type(_typed(name, value, "object", "string")) is dict:
        if len(value) != 1 or type(value.get("$numberLong")) is not str:
            raise _failure("$date must be a 64-bit signed integer as a string")
        return DatetimeMS(int(_read_object(value)))
    found = _ISO_DATE.fullmatch(value)
    if found is None or int(found["year"]) < 1970:
        raise _failure("$date must be a valid ISO-8601 string")
    part = found.groupdict("0")
    days = calendar.days_from_civil(int(part["year"]), int(part["month"]), 1) + int(part["day"]) - 1
    offset = int(part["zone_hour"]) * 60 + int(part["zone_minute"])
    minutes = int(part["hour"]) * 60 + int(part["minute"])
    minutes += offset if part["sign"] == "-" else -offset
    ms = int(part["second"]) * calendar.MS_SECOND + int(part["ms"].ljust(3, "0"))
    return DatetimeMS(days * calendar.MS_DAY + minutes * calendar.MS_MINUTE + ms)


def _read_timestamp(name: str, value: Any) -> Timestamp:
    time, increment = _members(name, value, ("t", "i"), "int", "long")
    return Timestamp(time % 2**32, increment % 2**32)


def _read_regex(name: str, value: Any) -> Any:
    pattern, options = _members(name, value, ("pattern", "options"), "string")
    if "\0" in pattern or "\0" in options:
        raise MongoError(9527900, "illegal embedded NUL byte")
    return make_regex(pattern, options)


def _read_db_pointer(name: str, value: Any) -> DBPointer:
    namespace, object_id = _members(name, value, ("$ref", "$id"), "string")
    return DBPointer(namespace, _read_object_id("$oid", object_id))


def _read_code(value: Document) -> JavaScript:
    source = _typed("$code", value["$code"], "string")
    if "$scope" not in value:
        return JavaScript(source)
    if len(value) > 2:
        raise _failure("$code object contains additional fields")
    scope = _deserialize(_typed("$scope", value["$scope"], "object"))
    return JavaScript(source, _typed("$scope", scope, "object"))


def _read_bound(name: str, value: Any) -> MinKey | MaxKey:
    if _typed(name, value, "int") != 1:
        raise _failure(f"{name} value must be the integer 1")
    return MinKey() if name == "$minKey" else MaxKey()


def _read_undefined(name: str, value: Any) -> Any:
    if not _typed(name, value, "bool"):
        raise _failure("$undefined value must be true")
    return UNDEFINED


_READERS: Final[dict[str, Callable[[str, Any], Any]]] = {
    "$binary": _read_binary,
    "$date": _read_date,
    "$dbPointer": _read_db_pointer,
    "$maxKey": _read_bound,
    "$minKey": _read_bound,
    "$numberDecimal": _read_real,
    "$numberDouble": _read_real,
    "$numberInt": _read_integer,
    "$numberLong": _read_integer,
    "$oid": _read_object_id,
    "$regularExpression": _read_regex,
    "$symbol": lambda name, value: Symbol(_typed(name, value, "string")),
    "$timestamp": _read_timestamp,
    "$undefined": _read_undefined,
    "$uuid": _read_uuid,
}
"""The readers of wrappers with one field. Each takes the name and the value of that field."""


# Operators


def _serialize_input(value: Any, relaxed: Any) -> Any:
    if type(relaxed) is not bool:
        raise MongoError(Code.BAD_VALUE, f"Unexpected value for relaxed: {value_text(relaxed)}")
    return _serialize(value, relaxed=relaxed)


def _operator(name: str, convert: Callable[..., Any], defaults: Document) -> Operator:
    """Build an operator that calls `convert` with its input and the options in `defaults`."""
    fields = NamedOperands.standard(name, ("input",), ("onError", *defaults))

    def compile_conversion(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_named(spec, ctx, fields)
        read, on_error = operands["input"].evaluate, operands.get("onError")
        options = [operands.get(option, constant(value)) for option, value in defaults.items()]

        def evaluate(doc: Any, env: Env) -> Any:
            value = read(doc, env)
            if type(value) in (dict, list):
                check_expanded(value, name)
            settings = [option.evaluate(doc, env) for option in options]
            try:
                return convert(None if value is MISSING else value, *settings)
            except MongoError as error:
                if on_error is None or error.code != Code.CONVERSION_FAILURE:
                    raise
            return on_error.evaluate(doc, env)

        return derive(evaluate, operands.values())

    return Operator(compile_conversion)


OPERATORS: Final[dict[str, Operator]] = {
    "$deserializeEJSON": replace(
        _operator("$deserializeEJSON", _deserialize, {}), since=Version.V8_3
    ),
    "$serializeEJSON": replace(
        _operator("$serializeEJSON", _serialize_input, {"relaxed": True}), since=Version.V8_3
    ),
}
