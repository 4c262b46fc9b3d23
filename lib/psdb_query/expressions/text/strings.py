"""String operators, in byte-based and code-point-based variants.

Case conversion affects only ASCII letters. Operators that coerce their input (`$toLower`,
`$substr`, `$strcasecmp`) convert numbers, dates and timestamps to strings and null to the empty
string; see `coerce_to_string`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from bson.code import Code as JavaScript
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Symbol
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import CHUNK, pace
from psdb_query import numeric
from psdb_query.context import CompileContext, Env
from psdb_query.dates.calendar import split
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    binary,
    compile_args,
    compile_named,
    derive,
    is_nullish,
    nary,
    null_or_raise,
    unary,
)
from psdb_query.expressions.dates.date_strings import iso_text
from psdb_query.sizes import check_text_length, checked_text

_TRIM_BYTES_MAX: Final = 4096
_WHITESPACE: Final = (
    "\0\t\n\v\f\r \u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
)
"""The characters that the trim operators remove by default."""
_LOWER: Final = {upper: upper + 32 for upper in range(ord("A"), ord("Z") + 1)}
_UPPER: Final = {lower: lower - 32 for lower in range(ord("a"), ord("z") + 1)}
_MONTHS: Final = (
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
)  # fmt: skip


def coerce_to_string(value: Any) -> str:
    """Coerce a value to a string as `$toLower` does. Raises Location16007 for other types.

    Doubles are formatted with six significant digits, like C++ streams.
    """
    kind = type(value)
    if kind is str:
        return str(value)
    if is_nullish(value):
        return ""
    if kind is int or kind is Int64:
        return str(int(value))
    if kind is float:
        return "-nan" if math.isnan(value) and math.copysign(1, value) < 0 else f"{value:g}"
    if kind is Decimal128:
        return "NaN" if numeric.decimal_of(value).is_nan() else str(value)
    if kind is DatetimeMS:
        try:
            return iso_text(int(value))
        except MongoError as error:
            message = f"failed while coercing date to string :: caused by :: {error.message}"
            raise MongoError(error.code, message) from None
    if kind is Timestamp:
        return _timestamp_text(value)
    if kind is Symbol:
        return str(value.name)
    if kind is JavaScript and value.scope is None:
        return str(value)
    raise MongoError(16007, f"can't convert from BSON type {type_name(value)} to String")


def _timestamp_text(value: Timestamp) -> str:
    time = split(value.time * 1000)
    month = _MONTHS[time.month - 1]
    return f"{month} {time.day:2d} {time.hour:02d}:{time.minute:02d}:{time.second:02d}:{value.inc}"


def to_lower(text: str) -> str:
    """Convert only the ASCII letters to lowercase."""
    return text.lower() if text.isascii() else text.translate(_LOWER)


def to_upper(text: str) -> str:
    """Convert only the ASCII letters to uppercase."""
    return text.upper() if text.isascii() else text.translate(_UPPER)


def bytes_length(text: str) -> int:
    """Return the length of a string in UTF-8 bytes."""
    return len(text) if text.isascii() else len(text.encode())


def _compile_concat(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$concat")
    evaluates = [operand.evaluate for operand in operands]

    def evaluate(doc: Any, env: Env) -> Any:
        pieces = []
        for operand in (remaining := iter(evaluates)):
            value = operand(doc, env)
            if type(value) is not str:
                if is_nullish(value):
                    return None
                error = MongoError(16702, f"$concat only supports strings, not {type_name(value)}")
                return null_or_raise(error, remaining, doc, env)
            pieces.append(value)
        check_text_length(sum(map(len, pieces)))
        return checked_text("".join(pieces))

    return derive(evaluate, operands)


def _strcasecmp(left: Any, right: Any) -> int:
    first, second = to_upper(coerce_to_string(left)), to_upper(coerce_to_string(right))
    return (first > second) - (first < second)


def _length(name: str, code: int, measure: Callable[[str], int]) -> Operator:
    def apply(value: Any) -> int:
        if type(value) is not str:
            raise MongoError(code, f"{name} requires a string argument, found: {type_name(value)}")
        return measure(value)

    return unary(name, apply)


# $substr, $substrBytes and $substrCP.


def _substr_bytes(values: list[Any]) -> str:
    source, start, length = values
    text = coerce_to_string(source)
    if type(start) not in numeric.RANKS:
        raise MongoError(
            16034,
            "$substrBytes:  starting index must be a numeric type "
            f"(is BSON type {type_name(start)})",
        )
    if type(length) not in numeric.RANKS:
        raise MongoError(
            16035,
            f"$substrBytes:  length must be a numeric type (is BSON type {type_name(length)})",
        )
    first = numeric.coerce_to_long(start)
    if first < 0:
        raise MongoError(
            50752, f"$substrBytes:  starting index must be non-negative (got: {first})"
        )
    raw = text.encode()
    count = numeric.coerce_to_long(length)
    end = len(raw) if count < 0 else first + count
    if _is_continuation_byte(raw, first):
        raise MongoError(
            28656, "$substrBytes:  Invalid range, starting index is a UTF-8 continuation byte."
        )
    if _is_continuation_byte(raw, end):
        raise MongoError(
            28657,
            "$substrBytes:  Invalid range, ending index is in the middle of a UTF-8 character.",
        )
    return raw[first:end].decode()


def _is_continuation_byte(raw: bytes, index: int) -> bool:
    return index < len(raw) and raw[index] & 0xC0 == 0x80


def _substr_cp(values: list[Any]) -> str:
    source, start, length = values
    text = coerce_to_string(source)
    first = _index_of_substr("starting index", start, 34450, 34451)
    count = _index_of_substr("length", length, 34452, 34453)
    if count < 0:
        raise MongoError(34454, "$substrCP: length must be a nonnegative integer.")
    if first < 0:
        raise MongoError(34455, "$substrCP: the starting index must be nonnegative integer.")
    return text[first : first + count]


def _index_of_substr(description: str, value: Any, not_number: int, not_integer: int) -> int:
    if type(value) not in numeric.RANKS:
        raise MongoError(
            not_number,
            f"$substrCP: {description} must be a numeric type (is BSON type {type_name(value)})",
        )
    found = numeric.as_int32(value)
    if found is None:
        raise MongoError(
            not_integer,
            f"$substrCP: {description} cannot be represented as a 32-bit integral value: "
            f"{value_text(value)}",
        )
    return found


# $indexOfBytes and $indexOfCP.


def _index_in_bytes(text: str, token: str, start: int, end: int | None) -> int:
    """Return the byte offset of the first `token` that lies entirely within the bounds."""
    found = text.encode()
    end = len(found) if end is None else end
    if start > len(found) or end < start:
        return -1
    return found.find(token.encode(), start, end)


def _index_in_code_points(text: str, token: str, start: int, end: int | None) -> int:
    """Return the index of the first `token` that starts within the bounds; it may end later."""
    last = len(text) if end is None else min(end, len(text))
    position = text.find(token, start)
    return position if position < last or (not text and position == 0) else -1


def _index_of(
    name: str, codes: tuple[int, int], find: Callable[[str, str, int, int | None], int]
) -> Operator:
    """Build an `$indexOf...` operator that searches with `find`."""

    def compile_index(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_args(spec, ctx, name, 2, 4)
        first, *rest = [operand.evaluate for operand in operands]

        def evaluate(doc: Any, env: Env) -> Any:
            source = first(doc, env)
            if is_nullish(source):
                return None
            _require_string(name, "first", source, codes[0])
            token, *bounds = [operand(doc, env) for operand in rest]
            _require_string(name, "second", token, codes[1])
            start = _bound(name, "starting index", bounds[0]) if bounds else 0
            end = _bound(name, "ending index", bounds[1]) if len(bounds) == 2 else None
            return find(source, token, start, end)

        return derive(evaluate, operands)

    return Operator(compile_index)


def _require_string(name: str, which: str, value: Any, code: int) -> None:
    if type(value) is not str:
        raise MongoError(
            code, f"{name} requires a string as the {which} argument, found: {type_name(value)}"
        )


def _bound(name: str, description: str, value: Any) -> int:
    found = numeric.as_int32(value) if type(value) in numeric.RANKS else None
    if found is None:
        raise MongoError(
            40096,  # MongoDB's message has no space after the name
            f"{name}requires an integral {description}, found a value of type: {type_name(value)}, "
            f"with value: {value_text(value)}",
        )
    if found < 0:
        raise MongoError(
            40097, f"{name} requires a nonnegative {description}, found: {value_text(value)}"
        )
    return found


# $trim, $ltrim and $rtrim.


def _trim(text: str, characters: str, *, left: bool, right: bool) -> str:
    """Trim characters in linear time; `str.strip` would scan `characters` for each one."""
    trimmed = frozenset(characters)
    start, end = 0, len(text)
    while left and start < end and text[start] in trimmed:
        start += 1
        if not start % CHUNK:
            pace(CHUNK // 8)
    while right and start < end and text[end - 1] in trimmed:
        end -= 1
        if not end % CHUNK:
            pace(CHUNK // 8)
    return text[start:end]


def _trim_operator(name: str, *, left: bool, right: bool) -> Operator:
    fields = NamedOperands(
        name,
        required=("input",),
        optional=("chars",),
        not_object=(50696, "{name} only supports an object as an argument, found {type}"),
        unknown=(50694, "{name} found an unknown argument: {field}"),
        missing={"input": (50695, "{name} requires an 'input' field")},
    )

    def compile_trim(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_named(spec, ctx, fields)
        read_input = operands["input"].evaluate
        read_chars = operands["chars"].evaluate if "chars" in operands else None

        def evaluate(doc: Any, env: Env) -> Any:
            text = read_input(doc, env)
            if is_nullish(text):
                return None
            if type(text) is not str:
                raise _not_string(name, "its input", text, 50699)
            if read_chars is None:
                return _trim(text, _WHITESPACE, left=left, right=right)
            characters = read_chars(doc, env)
            if is_nullish(characters):
                return None
            if type(characters) is not str:
                raise _not_string(name, "'chars'", characters, 50700)
            if len(characters.encode(errors="replace")) > _TRIM_BYTES_MAX:
                message = f"{name} accepts at most {_TRIM_BYTES_MAX} bytes in 'chars'"
                raise MongoError(12066800, message)
            return _trim(text, characters, left=left, right=right)

        return derive(evaluate, operands.values())

    return Operator(compile_trim)


def _not_string(name: str, description: str, value: Any, code: int) -> MongoError:
    requires = "requires its input" if description == "its input" else f"requires {description}"
    return MongoError(
        code,
        f"{name} {requires} to be a string, got {value_text(value)} "
        f"(of type {type_name(value)}) instead.",
    )


# $split, $replaceOne and $replaceAll.


OPERATORS: Final[dict[str, Operator]] = {
    "$concat": Operator(_compile_concat),
    "$indexOfBytes": _index_of("$indexOfBytes", (40091, 40092), _index_in_bytes),
    "$indexOfCP": _index_of("$indexOfCP", (40093, 40094), _index_in_code_points),
    "$ltrim": _trim_operator("$ltrim", left=True, right=False),
    "$rtrim": _trim_operator("$rtrim", left=False, right=True),
    "$strLenBytes": _length("$strLenBytes", 34473, bytes_length),
    "$strLenCP": _length("$strLenCP", 34471, len),
    "$strcasecmp": binary("$strcasecmp", _strcasecmp),
    "$substr": nary("$substrBytes", _substr_bytes, 3, 3),
    "$substrBytes": nary("$substrBytes", _substr_bytes, 3, 3),
    "$substrCP": nary("$substrCP", _substr_cp, 3, 3),
    "$toLower": unary("$toLower", lambda value: to_lower(coerce_to_string(value))),
    "$toUpper": unary("$toUpper", lambda value: to_upper(coerce_to_string(value))),
    "$trim": _trim_operator("$trim", left=True, right=True),
}
