"""A lossless, non-recursive, fully validating BSON codec.

It reads every type in the specification, including the deprecated ones. It rejects wrong lengths,
missing terminators, invalid UTF-8, unknown types, booleans other than 0 and 1, and an inconsistent
inner length in the old binary subtype. Array keys are not checked. Objects, arrays and code scopes
all count toward the same depth limit.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, NamedTuple

from bson.binary import Binary
from bson.code import Code
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp

from psdb_base.documents.repeated_names import field_appender
from psdb_base.documents.values import UNDEFINED, DBPointer, Document, RawRegex, Symbol, Undefined
from psdb_base.encoding.short_elements import SHORT_VALUE_BYTES, skip_short_elements
from psdb_base.errors import Code as ErrorCode
from psdb_base.errors import MongoError
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.scheduling.pausing import (
    BYTES_PER_STEP,
    LARGE_BYTES,
    LONG_SCAN_BYTES,
    pace,
    pace_bytes,
)

NESTED_LEVEL_BYTES_MIN: Final = 7
"""The minimum size of one nesting level: type, empty name, length and terminator."""

_int32: Final = struct.Struct("<i")
_int64: Final = struct.Struct("<q")
_double: Final = struct.Struct("<d")
_timestamp: Final = struct.Struct("<II")

_DOUBLE: Final = 0x01
_STRING: Final = 0x02
_OBJECT: Final = 0x03
_ARRAY: Final = 0x04
_BINARY: Final = 0x05
_REGEX: Final = 0x0B
_DB_POINTER: Final = 0x0C
_CODE_WITH_SCOPE: Final = 0x0F
_NESTED: Final = frozenset((_OBJECT, _ARRAY, _CODE_WITH_SCOPE))
_NOT_NESTED: Final = bytes(sorted(set(range(256)) - _NESTED))

_UNKNOWN_ID: Final = "unknown _id"
_ID_SHOWN_MAX: Final = 200

_OPTION_FLAGS: Final = {
    "i": re.IGNORECASE, "l": re.LOCALE, "m": re.MULTILINE,
    "s": re.DOTALL, "u": re.UNICODE, "x": re.VERBOSE,
}  # fmt: skip
_KNOWN_OPTIONS: Final = re.compile("i?l?m?s?u?x?")


def _invalid_bson(problem: str, name: str | None = None) -> MongoError:
    where = "" if name is None else f" in element with field name '{name}'"
    return MongoError(ErrorCode.INVALID_BSON, f"{problem}{where} in object with {_UNKNOWN_ID}")


def _too_deep(limit: int) -> MongoError:
    nested_levels = limit - 1  # MongoDB's message does not count the top-level document
    return MongoError(
        ErrorCode.OVERFLOW, f"BSONObj exceeds maximum nested object depth: {nested_levels}"
    )


def regex_options(value: Regex[Any] | RawRegex) -> tuple[str, str]:
    """Return the pattern and the option letters of a `Regex` or a `RawRegex`."""
    if type(value) is RawRegex:
        return value.pattern, value.options
    flags = value.flags  # type: ignore[union-attr]
    letters = "".join([letter for letter, flag in _OPTION_FLAGS.items() if flags & flag])
    pattern = value.pattern
    return (pattern if isinstance(pattern, str) else pattern.decode()), letters


def make_regex(pattern: str, options: str) -> Regex[str] | RawRegex:
    """Return a `bson.Regex` if it can represent the options exactly, otherwise a `RawRegex`."""
    if _KNOWN_OPTIONS.fullmatch(options) is None:
        return RawRegex(pattern, options)
    flags = 0
    for letter in options:
        flags |= _OPTION_FLAGS[letter]
    return Regex(pattern, flags)


# Readers for single values. `end` is the offset of the enclosing document's terminator.


def _text(raw: bytes, start: int, end: int, name: str | None) -> str:
    try:
        return raw[start:end].decode()
    except UnicodeDecodeError:
        raise _invalid_bson("Invalid UTF-8 string", name) from None


def _read_cstring(raw: bytes, start: int, end: int, name: str | None) -> tuple[str, int]:
    stop = raw.find(b"\0", start, end)
    if stop < 0:
        raise _invalid_bson("incorrect BSON length", name)
    return _text(raw, start, stop, name), stop + 1


def _read_length(raw: bytes, start: int, end: int, name: str, minimum: int) -> int:
    """Read an int32 length at `start`, checking that it is in bounds and at least `minimum`."""
    if start + 4 > end:
        raise _invalid_bson("incorrect BSON length", name)
    length: int = _int32.unpack_from(raw, start)[0]
    if length < minimum:
        raise _invalid_bson("invalid length", name)
    return length


def _read_string(raw: bytes, start: int, end: int, name: str) -> tuple[str, int]:
    length = _read_length(raw, start, end, name, 1)
    stop = start + 4 + length
    if stop > end:
        raise _invalid_bson("incorrect BSON length", name)
    if raw[stop - 1]:
        raise _invalid_bson("Not null terminated string", name)
    return _text(raw, start + 4, stop - 1, name), stop


def _read_binary(raw: bytes, start: int, end: int, name: str) -> tuple[bytes, int]:
    length = _read_length(raw, start, end, name, 0)
    stop = start + 5 + length
    if stop > end:
        raise _invalid_bson("incorrect BSON length", name)
    subtype = raw[start + 4]
    begin = start + 5
    if subtype == 2:
        if length < 4 or _int32.unpack_from(raw, begin)[0] != length - 4:
            raise _invalid_bson("invalid length of the old binary type", name)
        begin += 4
    data = raw[begin:stop]
    return (Binary(data, subtype) if subtype else data), stop


def _read_regex(raw: bytes, start: int, end: int, name: str) -> tuple[Any, int]:
    pattern, start = _read_cstring(raw, start, end, name)
    options, start = _read_cstring(raw, start, end, name)
    return make_regex(pattern, options), start


def _read_db_pointer(raw: bytes, start: int, end: int, name: str) -> tuple[DBPointer, int]:
    namespace, start = _read_string(raw, start, end, name)
    if start + 12 > end:
        raise _invalid_bson("incorrect BSON length", name)
    return DBPointer(namespace, ObjectId(raw[start : start + 12])), start + 12


def _read_code(raw: bytes, start: int, end: int, name: str) -> tuple[Code, int]:
    text, start = _read_string(raw, start, end, name)
    return Code(text), start


def _read_symbol(raw: bytes, start: int, end: int, name: str) -> tuple[Symbol, int]:
    text, start = _read_string(raw, start, end, name)
    return Symbol(text), start


def _read_bool(raw: bytes) -> bool:
    if raw[0] > 1:
        raise _invalid_bson(f"Invalid bool value {raw[0]}")
    return raw[0] == 1


_FIXED: Final[dict[int, tuple[int, Callable[[bytes], Any]]]] = {
    0x01: (8, lambda raw: _double.unpack(raw)[0]),
    0x06: (0, lambda _: UNDEFINED),
    0x07: (12, ObjectId),
    0x08: (1, _read_bool),
    0x09: (8, lambda raw: DatetimeMS(_int64.unpack(raw)[0])),
    0x0A: (0, lambda _: None),
    0x10: (4, lambda raw: _int32.unpack(raw)[0]),
    0x11: (8, lambda raw: Timestamp(*reversed(_timestamp.unpack(raw)))),
    0x12: (8, lambda raw: Int64(_int64.unpack(raw)[0])),
    0x13: (16, Decimal128.from_bid),
    0x7F: (0, lambda _: MaxKey()),
    0xFF: (0, lambda _: MinKey()),
}
"""The size and the decoder of each fixed-size type, by type byte."""

_VARIABLE: Final[dict[int, Callable[[bytes, int, int, str], tuple[Any, int]]]] = {
    0x02: _read_string,
    0x05: _read_binary,
    0x0B: _read_regex,
    0x0C: _read_db_pointer,
    0x0D: _read_code,
    0x0E: _read_symbol,
}
"""The readers of variable-size types. Each returns the value and the offset after it."""


class _DecodeFrame(NamedTuple):
    """A document being decoded: the function that adds a value, and its elements' offsets."""

    add: Callable[[str, Any], None]
    start: int
    end: int


def _array_adder(values: list[Any]) -> Callable[[str, Any], None]:
    return lambda _, value: values.append(value)


def _open_document(raw: bytes, start: int, end: int, name: str | None) -> int:
    """Check the header of the document at `start`, which must end by `end`; return its size."""
    if start + 4 > end:
        raise _invalid_bson("incorrect BSON length", name)
    size: int = _int32.unpack_from(raw, start)[0]
    if size < 5 or start + size > end:
        raise _invalid_bson("invalid BSON object size", name)
    if raw[start + size - 1]:
        raise _invalid_bson("missing terminator of the object", name)
    return size


def decode(raw: bytes, depth_max: int) -> Document:
    """Decode one document of at most `depth_max` levels, including the top level.

    Raises:
        MongoError: InvalidBSON (22) for malformed bytes, Overflow (15) for deeper nesting.
    """
    if _open_document(raw, 0, len(raw), None) != len(raw):
        raise _invalid_bson("invalid BSON object size")
    root: Document = {}
    stack = [_DecodeFrame(field_appender(root), 4, len(raw) - 1)]
    try:
        _decode_elements(raw, stack, depth_max)
    except MongoError as error:
        # A command or a reply encloses the user's document, which is the outermost with an `_id`.
        key = next(filter(None, (_id_text(raw, frame) for frame in stack)), None)
        if key is None or not error.message.endswith(_UNKNOWN_ID):
            raise
        message = f"{error.message.removesuffix(_UNKNOWN_ID)}_id: {key:.{_ID_SHOWN_MAX}}"
        raise MongoError(error.code, message) from None
    return root


def _id_text(raw: bytes, frame: _DecodeFrame) -> str | None:
    """Describe the `_id` of a malformed document, wherever in it that field is."""
    _, position, end = frame
    with suppress(MongoError):
        while position < end and (start := raw.find(b"\0", position + 1, end) + 1):
            pace(1)
            stop = skip_value(raw, kind := raw[position], start, end)
            if raw[position + 1 : start] == b"_id\0":
                if kind == _STRING:  # it may be the string that is not UTF-8
                    return f'"{raw[start + 4 : stop - 1].decode(errors="backslashreplace")}"'
                element = bytes([kind, 0]) + raw[start:stop]
                holder = _int32.pack(len(element) + 5) + element + b"\0"
                found: Document = {}
                frames = [_DecodeFrame(field_appender(found), 4, len(holder) - 1)]
                _decode_elements(holder, frames, NESTING_STORED_MAX)
                return repr(found[""])
            position = stop
    return None


def _decode_elements(raw: bytes, stack: list[_DecodeFrame], depth_max: int) -> None:
    """Fill the document on the stack. An error leaves the enclosing documents there."""
    position = stack[0].start
    while True:
        pace(1)
        add, _, end = stack[-1]
        if position >= end:
            # No value extends past `end`, so this is the terminator that was checked on opening.
            stack.pop()
            if not stack:
                return
            position = end + 1
            continue
        kind = raw[position]
        name, position = _read_cstring(raw, position + 1, end, None)
        if kind in _FIXED:
            size, make = _FIXED[kind]
            if position + size > end:
                raise _invalid_bson("incorrect BSON length", name)
            add(name, make(raw[position : position + size]))
            position += size
        elif kind in _VARIABLE:
            value, position = _VARIABLE[kind](raw, position, end, name)
            add(name, value)
        else:
            opened, position = _enter(raw, kind, position, end, name, add)
            stack.append(opened)
            if len(stack) > depth_max:
                raise _too_deep(depth_max)


def _enter(
    raw: bytes, kind: int, start: int, end: int, name: str, add: Callable[[str, Any], None]
) -> tuple[_DecodeFrame, int]:
    """Open the object, array or scope at `start`; return it and the offset of its elements."""
    if kind == _CODE_WITH_SCOPE:
        total = _read_length(raw, start, end, name, 14)
        text, start = _read_string(raw, start + 4, end, name)
        size = _open_document(raw, start, end, name)
        if 4 + 4 + len(text.encode()) + 1 + size != total:
            raise _invalid_bson("incorrect BSON length of code with scope", name)
        scope: Document = {}
        add(name, Code(text, scope))
        return _DecodeFrame(field_appender(scope), start + 4, start + size - 1), start + 4
    if kind == _OBJECT:
        size = _open_document(raw, start, end, name)
        fields: Document = {}
        add(name, fields)
        return _DecodeFrame(field_appender(fields), start + 4, start + size - 1), start + 4
    if kind == _ARRAY:
        size = _open_document(raw, start, end, name)
        values: list[Any] = []
        add(name, values)
        return _DecodeFrame(_array_adder(values), start + 4, start + size - 1), start + 4
    raise _invalid_bson(f"Unrecognized BSON type {kind}", name)


# Traversal without decoding


def skip_value(raw: bytes, kind: int, start: int, end: int) -> int:
    """Return the offset after the value at `start`. Checks lengths but not content."""
    fixed = _FIXED.get(kind)
    if fixed is not None:
        stop = start + fixed[0]
    elif kind == _REGEX:
        stop = raw.find(b"\0", start, end) + 1
        stop = raw.find(b"\0", stop, end) + 1 if stop else 0
    else:
        stop = start + _variable_size(raw, kind, start, end)
    if stop < start or stop > end:
        raise _invalid_bson("incorrect BSON length")
    return stop


def _variable_size(raw: bytes, kind: int, start: int, end: int) -> int:
    length = _read_length(raw, start, end, "", 0)
    if kind in {0x02, 0x0D, 0x0E}:
        return 4 + length
    if kind == _BINARY:
        return 5 + length
    if kind == _DB_POINTER:
        return 16 + length
    if kind in _NESTED and length >= 5:
        return length
    raise _invalid_bson(f"Unrecognized BSON type {kind}")


def iterate(raw: bytes) -> Iterator[tuple[str, int, int, int]]:
    """Yield the name, type byte, and value start and end offsets of each top-level element.

    Values are not decoded, and nested documents are not inspected.

    Raises:
        MongoError: InvalidBSON (22) if the elements do not fill the document exactly.
    """
    if _open_document(raw, 0, len(raw), None) != len(raw):
        raise _invalid_bson("invalid BSON object size")
    position, end = 4, len(raw) - 1
    while position < end:
        kind = raw[position]
        name, position = _read_cstring(raw, position + 1, end, None)
        stop = skip_value(raw, kind, position, end)
        yield name, kind, position, stop
        position = stop


_PACE_BYTES: Final = 16 * 1024
_SEARCHED_BYTES_MIN: Final = 8 * 1024
"""In a smaller document, one pass over all bytes is faster than a search for each type."""
_LEAVES: Final = re.compile(
    (
        rb"(?:[\x01\x09\x11\x12][^\0]*+\0.{8}|\x10[^\0]*+\0.{4}|\x07[^\0]*+\0.{12}"
        rb"|\x08[^\0]*+\0.|[\x06\x0a\x7f\xff][^\0]*+\0|\x13[^\0]*+\0.{16})*+"
    ),
    re.DOTALL,
)
"""Matches a run of fixed-size elements, which is much faster than a Python loop over them."""


def _nested_type_bytes(raw: bytes, limit: int) -> int:
    """Count the bytes that could be the type of a nested value; stop at any count from `limit`."""
    if len(raw) < _SEARCHED_BYTES_MIN:
        return len(raw.translate(None, _NOT_NESTED))
    count = 0
    for kind in _NESTED:  # `find` skips ten times as many bytes per second as `translate`
        at = 0
        while count < limit and (at := raw.find(kind, at) + 1):
            count += 1
    return count


def check_depth(raw: bytes, limit: int) -> None:
    """Reject a document with more than `limit` levels, including the top level.

    The check is nearly free for flat documents. It ignores the bytes after the first malformed
    element, because decoding fails at that element anyway.

    Raises:
        MongoError: Overflow (15).
    """
    if len(raw) <= NESTED_LEVEL_BYTES_MIN * limit:
        return
    if len(raw) >= (LONG_SCAN_BYTES if limit == NESTING_STORED_MAX else LARGE_BYTES):
        pace_bytes(len(raw))  # a library call on the document precedes or follows
    if _nested_type_bytes(raw, limit) < limit:
        return
    ends: list[int] = []
    position, end = 4, len(raw) - 1
    # A nested document up to this size cannot exceed the limit.
    safe_size = NESTED_LEVEL_BYTES_MIN * (limit - 1)
    find, size_at, match_leaves = raw.find, _int32.unpack_from, _LEAVES.match
    counted = 0
    while True:
        if position - counted > _PACE_BYTES:
            pace((position - counted) // BYTES_PER_STEP)
            counted = position
        if safe_size >= SHORT_VALUE_BYTES:
            position = skip_short_elements(raw, position, min(end, position + _PACE_BYTES))
        position = match_leaves(raw, position, end).end()  # type: ignore[union-attr]
        while position >= end:
            if not ends:
                return
            position, end = end + 1, ends.pop()
            safe_size += NESTED_LEVEL_BYTES_MIN
        kind = raw[position]
        start = find(b"\0", position, end) + 1
        if not start:
            raise _invalid_bson("incorrect BSON length")
        if kind not in _NESTED:
            position = skip_value(raw, kind, start, end)
            continue
        if start + 4 <= end and 0 < (size := size_at(raw, start)[0]) <= safe_size:
            position = start + size
            continue
        if safe_size <= 0:
            raise _too_deep(limit)
        ends.append(end)
        safe_size -= NESTED_LEVEL_BYTES_MIN
        position, end = start + 4, skip_value(raw, kind, start, end) - 1
        if kind == _CODE_WITH_SCOPE:
            position = skip_value(raw, _STRING, position, end) + 4


# Writing


def _cstring(text: str, description: str) -> bytes:
    raw = _utf8(text)
    if b"\0" in raw:
        raise MongoError(ErrorCode.INVALID_BSON, f"{description} must not contain a null byte")
    return raw + b"\0"


def _utf8(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise MongoError(ErrorCode.INVALID_BSON, "string is not valid UTF-8") from None


def _string(text: str) -> bytes:
    raw = _utf8(text)
    return b"%b%b\0" % (_int32.pack(len(raw) + 1), raw)


def _encode_int(value: int) -> tuple[int, bytes]:
    if -(1 << 31) <= value < 1 << 31:
        return 0x10, _int32.pack(value)
    return _encode_long(value)


def _encode_long(value: int) -> tuple[int, bytes]:
    if not -(1 << 63) <= value < 1 << 63:
        raise MongoError(ErrorCode.OVERFLOW, f"integer {value} does not fit into 64 bits")
    return 0x12, _int64.pack(value)


def _encode_binary(value: bytes) -> tuple[int, bytes]:
    subtype = getattr(value, "subtype", 0)
    data = bytes(value)
    if subtype == 2:
        data = _int32.pack(len(data)) + data
    return _BINARY, b"%b%c%b" % (_int32.pack(len(data)), subtype, data)


def _encode_regex(value: Regex[Any] | RawRegex) -> tuple[int, bytes]:
    pattern, options = regex_options(value)
    return _REGEX, _cstring(pattern, "regex pattern") + _cstring(options, "regex options")


_ENCODERS: Final[dict[type, Callable[[Any], tuple[int, bytes]]]] = {
    Binary: _encode_binary,
    bool: lambda value: (0x08, b"\1" if value else b"\0"),
    bytes: _encode_binary,
    datetime: lambda value: (0x09, _int64.pack(int(DatetimeMS(value)))),
    DatetimeMS: lambda value: (0x09, _int64.pack(int(value))),
    DBPointer: lambda value: (_DB_POINTER, _string(value.namespace) + value.id.binary),
    Decimal128: lambda value: (0x13, value.bid),
    float: lambda value: (_DOUBLE, _double.pack(value)),
    int: _encode_int,
    Int64: _encode_long,
    MaxKey: lambda _: (0x7F, b""),
    MinKey: lambda _: (0xFF, b""),
    type(None): lambda _: (0x0A, b""),
    ObjectId: lambda value: (0x07, value.binary),
    RawRegex: _encode_regex,
    Regex: _encode_regex,
    str: lambda value: (_STRING, _string(value)),
    Symbol: lambda value: (0x0E, _string(value.name)),
    Timestamp: lambda value: (0x11, _timestamp.pack(value.inc, value.time)),
    Undefined: lambda _: (0x06, b""),
}


class _EncodeFrame(NamedTuple):
    """A document being encoded: its offset, remaining fields, and code-with-scope offset or -1."""

    start: int
    fields: Iterator[tuple[str, Any]]
    code: int


def _numbered(values: Iterable[Any]) -> Iterator[tuple[str, Any]]:
    return ((str(index), value) for index, value in enumerate(values))


def encode(doc: Mapping[str, Any], depth_max: int) -> bytes:
    """Encode a document of at most `depth_max` levels, including the top level.

    Raises:
        MongoError: InvalidBSON (22) for a NUL in a name or a lone surrogate, Overflow (15) for
            deeper nesting or an integer beyond 64 bits.
    """
    out = bytearray(4)
    stack = [_EncodeFrame(0, iter(doc.items()), -1)]
    while stack:
        start, fields, code = stack[-1]
        for name, value in fields:
            pace(1)
            opened = _write(out, name, value)
            if opened is not None:
                stack.append(opened)
                out += b"\0\0\0\0"
                if len(stack) > depth_max:
                    raise _too_deep(depth_max)
                break
        else:
            out.append(0)
            _int32.pack_into(out, start, len(out) - start)
            if code >= 0:
                _int32.pack_into(out, code, len(out) - code)
            stack.pop()
    return bytes(out)


def _write(out: bytearray, name: str, value: Any) -> _EncodeFrame | None:
    """Append one element. For a nested document, write only the header and return its frame."""
    assert isinstance(name, str), f"a field name of type {type(name).__name__}"
    encoder = _ENCODERS.get(type(value))
    if encoder is not None:
        kind, payload = encoder(value)
        out += b"%c%b%b" % (kind, _cstring(name, "field name"), payload)
        return None
    if type(value) is Code:
        out += b"%c%b" % (0x0D if value.scope is None else 0x0F, _cstring(name, "field name"))
        if value.scope is None:
            out += _string(str(value))
            return None
        code = len(out)
        out += b"\0\0\0\0" + _string(str(value))
        return _EncodeFrame(len(out), iter(value.scope.items()), code)
    if isinstance(value, Mapping):
        out += b"%c%b" % (_OBJECT, _cstring(name, "field name"))
        return _EncodeFrame(len(out), iter(value.items()), -1)
    assert isinstance(value, list | tuple), f"a value of type {type(value).__name__}"
    out += b"%c%b" % (_ARRAY, _cstring(name, "field name"))
    return _EncodeFrame(len(out), _numbered(value), -1)


# Values that Extended JSON cannot represent exactly


RESERVED_NAME: Final = re.compile(
    rb"\$(?<=[\x01-\x13\x7f\xff]\$)(?:binary|code|date|dbPointer|m(?:ax|in)Key|oid|psdbExact|regex"
    rb"|number(?:Decimal|Double|Int|Long)|regularExpression|scope|symbol|timestamp|undefined"
    rb"|uuid)\0"
)
"""A field name, after its type byte, that a reader of Extended JSON could mistake for a type."""
NAMED_DOUBLES: Final = {
    b"\0\0\0\0\0\0\xf8\x7f": "NaN",
    b"\0\0\0\0\0\0\xf0\x7f": "Infinity",
    b"\0\0\0\0\0\0\xf0\xff": "-Infinity",
}
"""The doubles that are not finite, and whose name in Extended JSON determines all their bits."""


def has_non_plain_values(raw: bytes) -> bool:
    """Return whether a valid document has a reserved name, or a NaN with a sign or a payload."""
    ends = [len(raw) - 1]
    position = counted = 4
    while ends:
        if position - counted > _PACE_BYTES:
            pace(_PACE_BYTES // 16)
            counted = position
        end = ends[-1]
        if position >= end:
            position = ends.pop() + 1
            continue
        kind = raw[position]
        if raw[position + 1] == 0x24 and RESERVED_NAME.match(raw, position + 1):
            return True
        start = raw.index(b"\0", position) + 1
        position = skip_value(raw, kind, start, end)
        if kind == _DOUBLE:
            if raw[start + 6] >= 0xF0 and raw[start + 7] & 0x7F == 0x7F:
                if raw[start:position] not in NAMED_DOUBLES:
                    return True
        elif kind in _NESTED:
            ends.append(position - 1)
            position = start + 4
            if kind == _CODE_WITH_SCOPE:
                position = skip_value(raw, _STRING, position, end) + 4
    return False
