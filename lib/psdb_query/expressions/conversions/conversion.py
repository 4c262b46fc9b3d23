"""Type conversion and inspection: `$convert`, its shorthands, `$type`, `$subtype`, `$isNumber`.

Conversions are looked up by target type and then by source type; any other pair is unsupported. A
failed conversion raises ConversionFailure (241), the only error that `onError` catches.
"""

from __future__ import annotations

import decimal
import math
import re
import struct
import sys
from collections.abc import Callable
from functools import cache
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import MISSING, raw_bytes
from psdb_base.encoding import decimal_bits
from psdb_base.encoding.exact_codec import regex_options
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.mongodb_versions import LATEST, Version
from psdb_query import numeric, older_versions
from psdb_query.context import CompileContext, Env
from psdb_query.dates.scanner import scan_date
from psdb_query.dates.timezones import UTC
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.conversions.binary_text import (
    FORMATS,
    UUID_SUBTYPE,
    BinarySyntaxError,
    make_binary,
    read_binary,
    subtype_of,
    write_binary,
)
from psdb_query.expressions.conversions.binary_vectors import read_vector, write_vector
from psdb_query.expressions.conversions.json_text import read_json, write_json
from psdb_query.expressions.conversions.number_text import (
    BASES,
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
    is_nullish,
    truthy,
    unary,
)
from psdb_query.expressions.dates.date_strings import iso_text
from psdb_query.expressions.dates.date_values import date_ms
from psdb_query.numeric import INT32_MAX, INT32_MIN, INT64_MAX, INT64_MIN

TYPE_CODES: Final[dict[int, str]] = {
    -1: "minKey",
    0: "missing",
    1: "double",
    2: "string",
    3: "object",
    4: "array",
    5: "binData",
    6: "undefined",
    7: "objectId",
    8: "bool",
    9: "date",
    10: "null",
    11: "regex",
    12: "dbPointer",
    13: "javascript",
    14: "symbol",
    15: "javascriptWithScope",
    16: "int",
    17: "timestamp",
    18: "long",
    19: "decimal",
    127: "maxKey",
}
"""MongoDB's type names by BSON type number."""
_TYPE_NAMES: Final = frozenset(TYPE_CODES.values())
_NUMERIC_TYPES: Final = ("decimal", "double", "int", "long")
_NO_HANDLER: Final = "in $convert with no onError value"
_NOT_HEXADECIMAL: Final = re.compile(r"[^0-9a-fA-F]")
_INT_BOUNDS: Final = (INT32_MIN, INT32_MAX)
_LONG_BOUNDS: Final = (INT64_MIN, INT64_MAX)


class TargetType(Struct, frozen=True):
    """The target of a conversion: a type name and, for binData, a subtype and a format.

    The subtype is validated only if the conversion needs it, and the format only if there is an
    input. `by_shape` is the switch `dateShapes`.
    """

    type: str
    subtype: Any = 0
    form: Any = None
    byte_order: Any = None
    base: int | None = None
    by_shape: bool = False

    def in_context(self, ctx: CompileContext) -> TargetType:
        is_date = self.type == "date"
        return replace(self, by_shape=True) if is_date and ctx.uses("dateShapes") else self


_TO_STRING: Final = TargetType("string", form="auto")

Convert = Callable[[Any, TargetType], Any]


def _failure(message: str) -> MongoError:
    return MongoError(Code.CONVERSION_FAILURE, message)


def _overflow(text: str) -> MongoError:
    return _failure(f"Conversion would overflow target type {_NO_HANDLER}: {text}")


def convert(value: Any, target: TargetType, version: Version = LATEST) -> Any:
    """Convert a value that is not nullish.

    Raises ConversionFailure (241), or Location18537 for a date outside the years 0 to 9999.
    """
    if target.type == "bool":
        return truthy(value)
    if target.base is not None:
        if type(value) is str and target.type in _NUMERIC_TYPES:
            return _number_in_base(value, target, target.base)
        if numeric.is_number(value) and target.type == "string":
            return _text_in_base(value, target.base)
    converter = _CONVERSIONS.get(target.type, {}).get(type_name(value))
    if converter is None:
        raise _failure(
            f"Unsupported conversion from {type_name(value)} to {target.type} {_NO_HANDLER}"
        )
    if version is not LATEST:
        older_versions.check_conversion(version, type_name(value), target.type)
        reads_double = type(value) is str and target.type == "double"
        if reads_double and Former.NO_SUBNORMAL_TEXT.applies(version):
            return _parsed(value, _read_normal_double)
    return converter(value, target)


# Numbers


def _reject_hexadecimal(text: str) -> None:
    if text.startswith(("0x", "0X")):  # after a sign, the prefix is accepted
        raise _failure(f"Illegal hexadecimal input {_NO_HANDLER}: {text}")


def _parsed(text: str, read: Callable[[str], Any]) -> Any:
    _reject_hexadecimal(text)
    try:
        return read(text)
    except NumberSyntaxError as error:
        raise _failure(f"Failed to parse number '{text}' {_NO_HANDLER}: {error}") from None


def _read_normal_double(text: str) -> float:
    if 0 < abs(value := read_double(text)) < sys.float_info.min:
        raise NumberSyntaxError("Out of range")
    return value


def _number_in_base(text: str, target: TargetType, base: int) -> Any:
    number = _parsed(text, lambda digits: read_integer(digits, *_LONG_BOUNDS, base))
    return convert(Int64(number), TargetType(target.type))


def _text_in_base(value: Any, base: int) -> str:
    number = int(value) if type(value) is Int64 else numeric.as_int32(value)
    if number is None:
        raise _failure(f"Base conversion is not supported for non-integers {_NO_HANDLER}: ")
    return format(number, BASES[base])


def _truncated(value: Any, bounds: tuple[int, int]) -> int:
    """Truncate a double or decimal to an integer within the bounds."""
    number: float | decimal.Decimal
    number = numeric.decimal_of(value) if type(value) is Decimal128 else value
    if number != number:
        raise _failure(f"Attempt to convert NaN value to integer type {_NO_HANDLER}")
    if abs(number) == math.inf:
        raise _failure(f"Attempt to convert infinity value to integer type {_NO_HANDLER}")
    minimum, maximum = bounds
    if type(value) is Decimal128:
        if not minimum - 1 < number < maximum + 1:
            raise _overflow(str(value))
    elif not minimum <= number <= maximum or number == 2.0**63:
        raise _overflow(f"{value:g}")
    return int(number)


def _narrowed(value: int, bounds: tuple[int, int]) -> int:
    minimum, maximum = bounds
    if not minimum <= value <= maximum:
        raise _overflow("")
    return int(value)


def _double_of_decimal(value: Any, _target: TargetType) -> float:
    exact = numeric.decimal_of(value)
    result = float(exact)
    underflows = abs(result) < sys.float_info.min and exact != 0
    if exact.is_finite() and (math.isinf(result) or underflows):
        raise _overflow(str(value))
    return result


def _decimal_of_double(value: Any, _target: TargetType) -> Decimal128:
    return numeric.decimal128(numeric.from_double(value))


def _decimal_of_integer(value: Any, _target: TargetType) -> Decimal128:
    return decimal_bits.parse(str(int(value)))


# Dates, ObjectIds, strings and binData


def _date_of_number(value: Any, _target: TargetType) -> DatetimeMS:
    if type(value) is Int64 or type(value) is int:
        return DatetimeMS(int(value))
    return DatetimeMS(_truncated(value, _LONG_BOUNDS))


def _date_of_text(value: Any, target: TargetType) -> DatetimeMS:
    return DatetimeMS(scan_date(value, UTC, by_shape=target.by_shape))


def _object_id_of_text(value: Any, _target: TargetType) -> ObjectId:
    size = len(value.encode("utf-8", "surrogatepass"))
    if size != 24:
        problem = f"Invalid string length for parsing to OID, expected 24 but found {size}"
    elif invalid := _NOT_HEXADECIMAL.search(value):
        problem = f"Invalid character found in hex string: '{invalid[0]}'"
    else:
        return ObjectId(value)
    raise _failure(f"Failed to parse objectId '{value}' {_NO_HANDLER}: {problem}")


def _binary_of_text(value: Any, target: TargetType) -> Any:
    form = _required_format("string", "binData", target)
    subtype = _subtype_operand(target.subtype)
    try:
        return read_binary(value, form, subtype)
    except BinarySyntaxError as error:
        raise _failure(f"Failed to parse BinData '{value}' {_NO_HANDLER}: {error}") from None


def _text_of_binary(value: Any, target: TargetType) -> str:
    form = _required_format("binData", "string", target)
    try:
        return write_binary(value, form)
    except BinarySyntaxError as error:
        text = _binary_repr(value)
        raise _failure(f"Failed to convert '{text}' to string {_NO_HANDLER}: {error}") from None


def _required_format(source: str, target_type: str, target: TargetType) -> str:
    if target.form is None:
        raise MongoError(
            4341115, f"Format must be speficied when converting from '{source}' to '{target_type}'"
        )
    form: str = target.form
    return form


def _binary_of_binary(value: Any, target: TargetType) -> Any:
    subtype = _subtype_operand(target.subtype)
    if subtype != subtype_of(value):
        raise _failure("Conversions between different BinData subtypes are not supported")
    return value


_BYTE_ORDERS: Final = {None: "<", "big": ">", "little": "<"}
_LAYOUTS: Final = {"double": "fd", "int": "bhi", "long": "bhiq"}
"""The `struct` formats from which each numeric type can be read. The last is used for writing."""


def _binary_of_number(value: Any, target: TargetType) -> Any:
    subtype = _subtype_operand(target.subtype)
    if subtype == UUID_SUBTYPE:  # drivers cannot read a UUID that is not 16 bytes long
        raise _failure(f"Unsupported conversion from {type_name(value)} to binData {_NO_HANDLER}")
    layout = _BYTE_ORDERS[target.byte_order] + _LAYOUTS[type_name(value)][-1]
    return make_binary(struct.pack(layout, value), subtype)


def _number_of_binary(value: Any, target: TargetType) -> Any:
    data = raw_bytes(value)
    for letter in _LAYOUTS[target.type]:
        layout = struct.Struct(_BYTE_ORDERS[target.byte_order] + letter)
        if layout.size == len(data):
            return layout.unpack(data)[0]
    raise _failure(
        f"Failed to convert '{_binary_repr(value)}' to number in $convert because of invalid "
        f"length: {len(data)}"
    )


def _binary_repr(binary: Any) -> str:
    return f'BinData({subtype_of(binary)}, "{raw_bytes(binary).hex().upper()}")'


def _container_of_text(value: Any, target: TargetType) -> Any:
    parsed = read_json(value)
    if type_name(parsed) != target.type:
        raise _failure(f"Input doesn't match expected type '{target.type}'")
    return parsed


def _text_of_container(value: Any, _target: TargetType) -> str:
    return write_json(value, lambda scalar: convert(scalar, _TO_STRING))


def _text_of_code(value: Any, _target: TargetType) -> str:
    return str(value) if value.scope is None else value_text(value)


def _text_of_regex(value: Any, _target: TargetType) -> str:
    pattern, options = regex_options(value)
    return f"/{pattern}/{options}"


def _identity(value: Any, _target: TargetType) -> Any:
    return value


_CONVERSIONS: Final[dict[str, dict[str, Convert]]] = {
    "array": {
        "binData": lambda value, target: read_vector(value, _BYTE_ORDERS[target.byte_order]),
        "string": _container_of_text,
    },
    "binData": {
        "array": lambda value, target: write_vector(value, _BYTE_ORDERS[target.byte_order]),
        "binData": _binary_of_binary,
        "double": _binary_of_number,
        "int": _binary_of_number,
        "long": _binary_of_number,
        "string": _binary_of_text,
    },
    "date": {
        "date": _identity,
        "decimal": _date_of_number,
        "double": _date_of_number,
        "long": _date_of_number,
        "objectId": lambda value, _target: DatetimeMS(date_ms(value)),
        "string": _date_of_text,
        "timestamp": lambda value, _target: DatetimeMS(date_ms(value)),
    },
    "decimal": {
        "bool": lambda value, _target: Decimal128("1" if value else "0"),
        "date": _decimal_of_integer,
        "decimal": _identity,
        "double": _decimal_of_double,
        "int": _decimal_of_integer,
        "long": _decimal_of_integer,
        "string": lambda value, _target: _parsed(value, read_decimal),
    },
    "double": {
        "binData": _number_of_binary,
        "bool": lambda value, _target: float(value),
        "date": lambda value, _target: float(int(value)),
        "decimal": _double_of_decimal,
        "double": _identity,
        "int": lambda value, _target: float(value),
        "long": lambda value, _target: float(value),
        "string": lambda value, _target: _parsed(value, read_double),
    },
    "int": {
        "binData": _number_of_binary,
        "bool": lambda value, _target: int(value),
        "decimal": lambda value, _target: _truncated(value, _INT_BOUNDS),
        "double": lambda value, _target: _truncated(value, _INT_BOUNDS),
        "int": _identity,
        "long": lambda value, _target: _narrowed(value, _INT_BOUNDS),
        "string": lambda value, _target: _parsed(
            value, lambda text: read_integer(text, *_INT_BOUNDS)
        ),
    },
    "long": {
        "binData": lambda value, target: Int64(_number_of_binary(value, target)),
        "bool": lambda value, _target: Int64(value),
        "date": lambda value, _target: Int64(int(value)),
        "decimal": lambda value, _target: Int64(_truncated(value, _LONG_BOUNDS)),
        "double": lambda value, _target: Int64(_truncated(value, _LONG_BOUNDS)),
        "int": lambda value, _target: Int64(value),
        "long": lambda value, _target: Int64(value),
        "string": lambda value, _target: _parsed(
            value, lambda text: Int64(read_integer(text, *_LONG_BOUNDS))
        ),
    },
    "object": {"string": _container_of_text},
    "objectId": {"objectId": _identity, "string": _object_id_of_text},
    "string": {
        "array": _text_of_container,
        "binData": _text_of_binary,
        "bool": lambda value, _target: "true" if value else "false",
        "date": lambda value, _target: iso_text(int(value)),
        "dbPointer": lambda value, _target: f'DBRef("{value.namespace}", {value.id})',
        "decimal": lambda value, _target: decimal_text(value),
        "double": lambda value, _target: double_text(value),
        "int": lambda value, _target: str(value),
        "javascript": _text_of_code,
        "javascriptWithScope": _text_of_code,
        "long": lambda value, _target: str(int(value)),
        "maxKey": lambda _value, _target: "MaxKey",
        "minKey": lambda _value, _target: "MinKey",
        "object": _text_of_container,
        "objectId": lambda value, _target: str(value),
        "regex": _text_of_regex,
        "string": _identity,
        "symbol": lambda value, _target: value.name,
        "timestamp": lambda value, _target: f"Timestamp({value.time}, {value.inc})",
    },
}
"""Converters by target and source type; everything converts to bool."""


# $convert

_CONVERT: Final = NamedOperands.standard(
    "$convert", ("input", "to"), ("base", "byteOrder", "format", "onError", "onNull")
)


def _compile_convert(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_named(spec, ctx, _CONVERT)
    input_value = operands["input"].evaluate
    form = operands.get("format", constant(None))
    read_target = _target_reader(operands["to"], form, ctx)
    byte_order = operands.get("byteOrder")
    base = operands.get("base")
    on_error = operands.get("onError")
    on_null, version = operands.get("onNull"), ctx.version
    if type(operands["to"].value) is dict:
        ctx.require(Version.V8_0, "$convert with an object in 'to'", Code.FAILED_TO_PARSE)

    def evaluate(doc: Any, env: Env) -> Any:
        target = read_target(doc, env)
        value = input_value(doc, env)
        if is_nullish(value):
            return None if on_null is None else on_null.evaluate(doc, env)
        if target is None:
            return None
        if base is not None:
            target = replace(target, base=_base(base.evaluate(doc, env)))
        if target.form is not None:
            _check_format(target.form)
        if byte_order is not None:
            target = replace(target, byte_order=_byte_order(byte_order.evaluate(doc, env)))
        try:
            return convert(value, target, version)
        except MongoError as error:
            if on_error is None or error.code != Code.CONVERSION_FAILURE:
                raise
        return on_error.evaluate(doc, env)

    return derive(evaluate, operands.values())


def _target_reader(
    to: Expr, form: Expr, ctx: CompileContext
) -> Callable[[Any, Env], TargetType | None]:
    """Return a function that evaluates the target, without validating its format.

    Constant operands are parsed once. If they are invalid, the error is raised for each document,
    so a query over no documents succeeds.
    """
    to_value, form_value = to.evaluate, form.evaluate

    def read(doc: Any, env: Env) -> TargetType | None:
        return _target_operand(to_value(doc, env), form_value(doc, env))

    if not (to.is_constant and form.is_constant):
        return read
    try:
        target = _target_operand(to.value, form.value)
    except MongoError:
        return read
    constant_target = target and target.in_context(ctx)
    return lambda _doc, _env: constant_target


def _check_format(value: Any) -> None:
    if type(value) is not str:
        raise MongoError(
            4341114,
            "$convert requires that 'format' be a string, "
            f"found: {type_name(value)} with value {value_text(value)}",
        )
    if value not in FORMATS:
        raise MongoError(4341125, f"Invalid 'format' argument for $convert: {value}")


def _base(value: Any) -> int | None:
    if is_nullish(value):
        return None
    base = numeric.as_int32(value) if numeric.is_number(value) else None
    if base is None:
        raise MongoError(3501300, "In $convert, 'base' argument is not an integer")
    if base not in BASES:
        raise MongoError(3501301, "In $convert, 'base' argument is not a valid base")
    return base


def _byte_order(value: Any) -> str | None:
    if is_nullish(value):
        return None
    if type(value) is not str:
        raise MongoError(
            9130001,
            "$convert requires that 'byteOrder' be a string, "
            f"found: {type_name(value)} with value {value_text(value)}",
        )
    if value not in _BYTE_ORDERS:
        raise MongoError(9130002, f"Invalid 'byteOrder' argument for $convert: {value}")
    return value


def _target_operand(to: Any, form: Any) -> TargetType | None:
    """Return the target, or None if `to` is nullish. Unknown fields of `to` are ignored."""
    if is_nullish(to):
        return None
    form = None if is_nullish(form) else form
    if type(to) is dict:
        return TargetType(_type_operand(to.get("type", MISSING)), to.get("subtype", 0), form)
    return TargetType(_type_operand(to), 0, form)


def _type_operand(to: Any) -> str:
    if type(to) is str:
        if to not in _TYPE_NAMES:
            raise MongoError(Code.BAD_VALUE, f"Unknown type name: {to}")
        return to
    if not numeric.is_number(to):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"$convert's 'to' argument must be a string or number, but is {type_name(to)}",
        )
    number = numeric.as_int32(to)
    if number is None:
        raise MongoError(
            Code.FAILED_TO_PARSE, "In $convert, numeric 'to' argument is not an integer"
        )
    if number not in TYPE_CODES:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"In $convert, numeric value for 'to' does not correspond to a BSON type: {number}",
        )
    return TYPE_CODES[number]


def _subtype_operand(value: Any) -> int:
    if not numeric.is_number(value):
        raise MongoError(
            4341108,
            "For BinData, $convert's 'subtype' argument must be a number, "
            f"but is {type_name(value)}",
        )
    number = numeric.as_int32(value)
    if number is None:
        raise MongoError(4341106, "In $convert, numeric 'subtype' argument is not an integer")
    if not (0 <= number <= 9 or 128 <= number <= 255):
        raise MongoError(
            4341107,
            "In $convert, numeric value for 'subtype' does not correspond to a BinData type: "
            f"{number}",
        )
    return number


def _short_form(name: str, target: TargetType) -> Operator:
    @cache
    def operator(version: Version, target: TargetType) -> Operator:
        return unary(
            name, lambda value: None if is_nullish(value) else convert(value, target, version)
        )

    def compile_short(spec: Any, ctx: CompileContext) -> Expr:
        if type(spec) is list and len(spec) != 1:
            raise MongoError(50723, f"{name} requires a single argument, got {len(spec)}")
        return operator(ctx.version, target.in_context(ctx)).compile(spec, ctx)

    return Operator(compile_short)


def _subtype(value: Any) -> int | None:
    if is_nullish(value):
        return None
    if type_name(value) != "binData":
        raise MongoError(
            10389300,
            f"Provided value: {value_text(value)}, does not have a subtype, but $subtype was used.",
        )
    return subtype_of(value)


OPERATORS: Final[dict[str, Operator]] = {
    "$convert": Operator(_compile_convert),
    "$isNumber": unary("$isNumber", numeric.is_number),
    "$subtype": replace(unary("$subtype", _subtype), api_v1=False, since=Version.V8_3),
    "$toArray": replace(_short_form("$toArray", TargetType("array")), since=Version.V8_3),
    "$toBool": _short_form("$toBool", TargetType("bool")),
    "$toDate": _short_form("$toDate", TargetType("date")),
    "$toDecimal": _short_form("$toDecimal", TargetType("decimal")),
    "$toDouble": _short_form("$toDouble", TargetType("double")),
    "$toInt": _short_form("$toInt", TargetType("int")),
    "$toLong": _short_form("$toLong", TargetType("long")),
    "$toObject": replace(_short_form("$toObject", TargetType("object")), since=Version.V8_3),
    "$toObjectId": _short_form("$toObjectId", TargetType("objectId")),
    "$toString": _short_form("$toString", _TO_STRING),
    "$toUUID": replace(
        _short_form("$toUUID", TargetType("binData", UUID_SUBTYPE, "uuid")), since=Version.V8_0
    ),
    "$type": unary("$type", type_name),
}
