"""The on-disk form of documents: lines of Extended JSON that restore the exact BSON bytes.

A stored document is one JSON value. Int32, finite double (always with a decimal point or an
exponent), string, bool, null, object and array are plain JSON. Other types use Extended JSON v2:

    {"$oid": hex}  {"$numberLong": text}  {"$numberDecimal": text}  {"$timestamp": {"t", "i"}}
    {"$date": "2026-01-31T23:59:59.999Z"}, outside 1970 to 9999 {"$date": {"$numberLong": text}}
    {"$binary": {"base64", "subType"}}  {"$regularExpression": {"pattern", "options"}}
    {"$code": text}, with scope {"$code": text, "$scope": object}  {"$minKey": 1}  {"$maxKey": 1}
    {"$numberDouble": "NaN"}, and likewise "Infinity" and "-Infinity"

A plain integer beyond 32 bits is read as a long. A document that this plain form cannot represent
bit for bit uses the exact form, which stores the BSON next to a human-readable rendering:

    {"$psdbExact": base64 of the BSON, "readable": object}

The exact form is needed for field names that could be mistaken for a type or for this form,
duplicate names, non-sequential array keys, a NaN with a sign or a payload, deprecated types,
unsorted regex options and non-canonical decimals.
"""

from __future__ import annotations

import math
import re
import struct
from binascii import a2b_base64, b2a_base64
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any, Final

import msgspec
import orjson
from bson.binary import Binary
from bson.code import Code
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.errors import InvalidId
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp

from psdb_base.documents.repeated_names import keep_last
from psdb_base.documents.values import UNDEFINED, DBPointer, Document, RawRegex, Symbol, Undefined
from psdb_base.encoding import bson_codec, decimal_bits
from psdb_base.encoding.exact_codec import NAMED_DOUBLES, make_regex, regex_options
from psdb_base.errors import Code as ErrorCode
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import CHUNK, LARGE_BYTES, pace_bytes, paced

EXACT: Final = "$psdbExact"
"""The first field of the exact form."""
EXACT_PREFIX: Final = b'{"$psdbExact"'
LINE_SEPARATOR: Final = b",\n,"
"""The separator in `joined_lines`. Compact JSON has no raw newlines, so it is unambiguous."""

_SEPARATE_LINE_BYTES: Final = 512
"""For documents of this size, a call for each costs less than splitting the text of all."""
_ISO_END_MS: Final = 253_402_300_800_000
"""The first millisecond of the year 10000."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_TWO_DIGITS: Final = [f"{number:02}" for number in range(100)]
_THREE_DIGITS: Final = [first + rest for first in "0123456789" for rest in _TWO_DIGITS]
_MINUTES: Final = [f"{hour}:{minute}" for hour in _TWO_DIGITS[:24] for minute in _TWO_DIGITS[:60]]
_MILLISECOND: Final = timedelta(milliseconds=1)
_OPTIONS: Final = (
    orjson.OPT_PASSTHROUGH_SUBCLASS
    | orjson.OPT_PASSTHROUGH_DATETIME
    | orjson.OPT_PASSTHROUGH_DATACLASS
)
_Fragment: Final = orjson.Fragment
_INT32_MIN: Final = -(1 << 31)
_INT32_END: Final = 1 << 31
_INT64_MIN: Final = -(1 << 63)
_INT64_END: Final = 1 << 63
_INTEGER: Final = re.compile(r"[-+]?[0-9]+")
_PACK_DOUBLE: Final = struct.Struct("<d").pack
_WITH_DOUBLES: Final = frozenset((Code, dict, float, list))
_BINARY_ENDS: Final = [b',"subType":"%02x"}}' % subtype for subtype in range(256)]
_UUID: Final = re.compile("[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


# Writing


def _base64(data: bytes) -> str:
    return b2a_base64(data, newline=False).decode()


def _encode_binary(value: bytes) -> Any:
    end = _BINARY_ENDS[value.subtype if type(value) is Binary else 0]
    text = msgspec.json.encode(memoryview(value))  # a third of the time of `b2a_base64`
    return _Fragment(b"".join((b'{"$binary":{"base64":', text, end)))


def _encode_code(value: Code) -> Any:
    if value.scope is None:
        return {"$code": str(value)}
    return {"$code": str(value), "$scope": value.scope}


@lru_cache(maxsize=4096)
def _date_prefix(days: int) -> str:
    return f'{{"$date":"{(_EPOCH + timedelta(days)).date()}T'


def _encode_date(value: DatetimeMS) -> Any:
    ms = value.__int__()  # a direct call is faster than a call back from `int`
    if 0 <= ms < _ISO_END_MS:
        # Table lookups take a third of the time of `datetime.isoformat`.
        days, ms = divmod(ms, 86_400_000)  # the rest is a small integer, which is cheaper
        minute, second = _MINUTES[ms // 60_000], _TWO_DIGITS[ms // 1000 % 60]
        return _Fragment(f'{_date_prefix(days)}{minute}:{second}.{_THREE_DIGITS[ms % 1000]}Z"}}')
    return {"$date": {"$numberLong": str(ms)}}


def _encode_decimal(value: Decimal128) -> Any:
    return _Fragment(f'{{"$numberDecimal":"{decimal_bits.exact_text(value)}"}}')


def _encode_regex(value: Regex[Any] | RawRegex) -> Any:
    pattern, options = regex_options(value)
    return {"$regularExpression": {"pattern": pattern, "options": options}}


_ENCODERS: Final[dict[type, Callable[[Any], Any]]] = {
    Binary: _encode_binary,
    bytes: _encode_binary,
    Code: _encode_code,
    DatetimeMS: _encode_date,
    Decimal128: _encode_decimal,
    Int64: lambda value: _Fragment(b'{"$numberLong":"%d"}' % value),
    MaxKey: lambda _: {"$maxKey": 1},
    MinKey: lambda _: {"$minKey": 1},
    ObjectId: lambda value: {"$oid": value.binary.hex()},
    Regex: _encode_regex,
    Timestamp: lambda value: {"$timestamp": {"t": value.time, "i": value.inc}},
}
"""Encoders for the non-JSON types, limited to those that every reader of the format supports."""


def _hook(value: Any) -> Any:
    if type(value) is ObjectId:  # most documents have one, so it is worth saving a call
        return {"$oid": value.binary.hex()}
    return _ENCODERS[type(value)](value)


def _with_named_doubles(value: Any) -> Any:
    """Replace NaN and infinity, which orjson writes as null. Raises TypeError for other NaNs."""
    kind = type(value)
    if kind is float and not math.isfinite(value):
        if (name := NAMED_DOUBLES.get(_PACK_DOUBLE(value))) is None:
            raise TypeError("this NaN has no exact text form")
        return {"$numberDouble": name}
    if kind is dict:
        return {
            name: _with_named_doubles(item) if type(item) in _WITH_DOUBLES else item
            for name, item in paced(value.items())
        }
    if kind is list:
        return [
            _with_named_doubles(item) if type(item) in _WITH_DOUBLES else item
            for item in paced(value)
        ]
    return _with_named_doubles(_encode_code(value)) if kind is Code else value


def _corrected(raw: bytes, doc: Document, line: bytes) -> bytes:
    """Return orjson's line, or another if it may have lost a double. Raises TypeError."""
    if len(line) > _SEPARATE_LINE_BYTES * len(doc) and _WITH_DOUBLES.isdisjoint(
        map(type, doc.values())
    ):
        return line  # a few long strings or binary values, which are slow to search
    if bson_codec.may_be_non_finite(raw) and b"null" in line:
        return b"%b" % orjson.dumps(_with_named_doubles(doc), _hook, _OPTIONS)
    return line


def _render_float(value: float) -> Any:
    if math.isfinite(value):
        return value
    if math.isnan(value):
        return {"$numberDouble": "NaN"}
    return {"$numberDouble": "Infinity" if value > 0 else "-Infinity"}


def _render_decimal(value: Decimal128) -> Any:
    return {"$numberDecimal": decimal_bits.text(decimal_bits.parts(value))}


def _render_object(fields: Document) -> dict[str, Any]:
    return {
        name: value if (render := _RENDERERS.get(type(value))) is None else render(value)
        for name, value in paced(keep_last(fields).items())
    }


def _render_array(values: list[Any]) -> list[Any]:
    return [
        value if (render := _RENDERERS.get(type(value))) is None else render(value)
        for value in paced(values)
    ]


_RENDERERS: Final[dict[type, Callable[[Any], Any]]] = {
    **_ENCODERS,
    Code: lambda value: _render_object(_encode_code(value)),
    DBPointer: lambda value: {
        "$dbPointer": {"$ref": value.namespace, "$id": {"$oid": str(value.id)}}
    },
    Decimal128: _render_decimal,
    dict: _render_object,
    float: _render_float,
    list: _render_array,
    RawRegex: _encode_regex,
    Symbol: lambda value: {"$symbol": value.name},
    Undefined: lambda _: {"$undefined": True},
}
"""Encoders for the human-readable rendering, including types that the plain form excludes."""


def document_line(raw: bytes, doc: Document, *, is_source: bool = False) -> bytes:
    """Serialize a document as one JSON value from which its exact bytes can be restored.

    Args:
        raw: The document as valid BSON.
        doc: The decoded document.
        is_source: `raw` was encoded from `doc`, so that decoding has lost nothing.

    Returns:
        The plain or the exact form (see the module docstring), without a newline.
    """
    try:
        line = _corrected(raw, doc, orjson.dumps(doc, _hook, _OPTIONS))
    except TypeError:
        pass  # a repeated name, a deprecated type, a non-canonical decimal or an unusual NaN
    else:
        if bson_codec.is_plain(raw, doc, fits_json=True, round_trips=is_source):
            # orjson over-allocates by a few KiB. Lines stay in memory, so copy to the exact size.
            return b"%b" % line
    return _exact_line(raw, doc)


def _exact_line(raw: bytes, doc: Document) -> bytes:
    exact = {EXACT: _base64(raw)}
    try:
        return orjson.dumps({**exact, "readable": _render_object(doc)}, _hook, _OPTIONS)
    except orjson.JSONEncodeError:
        return orjson.dumps(exact)  # nested code scopes exceed orjson's depth limit


def joined_lines(docs: list[Document]) -> bytes:
    """Serialize plain documents or their parsed JSON, with `LINE_SEPARATOR`. NaN becomes null."""
    if len(docs) == 1:
        return orjson.dumps(docs[0], _hook, _OPTIONS)
    separated: list[Any] = [_Fragment(b"\n")] * (2 * len(docs) - 1)
    separated[::2] = docs
    return orjson.dumps(separated, _hook, _OPTIONS)[1:-1]


def document_lines(docs: list[Document]) -> list[bytes]:
    """Serialize documents like `document_line`, in one batch if all are plain."""
    try:
        text = joined_lines(docs)
    except orjson.JSONEncodeError:
        pass
    else:
        # orjson also writes NaN and infinity as null. A `$` is usually part of a type tag.
        if docs and b"null" not in text and (0x24 not in text or bson_codec.has_plain_names(docs)):
            return text.split(LINE_SEPARATOR)
    return [document_line(bson_codec.encode(doc), doc) for doc in docs]


def plain_lines(
    raws: list[bytes], joined: bytes, depth_max: int, decoded: list[Document] | None = None
) -> tuple[list[Document], list[bytes]] | None:
    """Validate, decode and serialize a batch of documents; return None unless all are plain."""
    docs = bson_codec.decode_many(raws, joined, depth_max, decoded)
    if docs is None:
        return None
    try:
        if len(docs) == 1:  # the copy releases the rest of orjson's buffer
            if len(joined) >= LARGE_BYTES:
                pace_bytes(len(joined))  # it has just been encoded
            lines = [b"%b" % orjson.dumps(docs[0], _hook, _OPTIONS)]
            may_have_null = b"null" in lines[0]
        elif len(joined) >= _SEPARATE_LINE_BYTES * len(docs):
            lines = [b"%b" % orjson.dumps(doc, _hook, _OPTIONS) for doc in docs]
            may_have_null = True
        else:
            text = joined_lines(docs)
            lines, may_have_null = text.split(LINE_SEPARATOR), b"null" in text
        return docs, list(map(_corrected, raws, docs, lines)) if may_have_null else lines
    except TypeError:
        return None


# Reading


def _malformed_value(form: str) -> MongoError:
    return MongoError(ErrorCode.FAILED_TO_PARSE, f"bad Extended JSON value for {form}")


def _text(value: Any) -> str:
    if type(value) is not str:
        raise TypeError("not a string")
    return value


def _integer(value: Any, minimum: int, end: int) -> int:
    """Parse an integer string in the range `minimum <= n < end`."""
    if _INTEGER.fullmatch(_text(value)) is None:
        raise ValueError("not an integer")
    number = int(value)
    if not minimum <= number < end:
        raise ValueError("out of range")
    return number


def _members(value: Any, *names: str) -> list[Any]:
    """Return the values of an object that must have exactly the given member names."""
    if len(value) != len(names):
        raise ValueError("unexpected members")
    return [value[name] for name in names]


def _read_binary(fields: dict[str, Any]) -> bytes:
    if len(fields) == 1 and len(inner := fields["$binary"]) == 2:
        data, subtype = inner["base64"], inner["subType"]
    else:
        data, subtype = _members(fields, "$binary", "$type")
    if len(_text(subtype)) not in {1, 2}:
        raise ValueError("not a subtype")
    kind = int(subtype, 16)
    raw = a2b_base64(_text(data), strict_mode=True)
    return Binary(raw, kind) if kind else raw


def _read_code(fields: dict[str, Any]) -> Any:
    if "$scope" not in fields:
        return Code(_text(*_members(fields, "$code")))
    if "$code" not in fields:
        return _read_fields(fields)
    text, scope = _members(fields, "$code", "$scope")
    if type(scope) is not dict:
        raise TypeError("the scope is not an object")
    return Code(_text(text), _read_fields(scope))


def _read_date(fields: dict[str, Any]) -> DatetimeMS:
    inner = fields["$date"]
    if type(inner) is str:
        return DatetimeMS((datetime.fromisoformat(inner) - _EPOCH) // _MILLISECOND)
    (milliseconds,) = _members(inner, "$numberLong")
    return DatetimeMS(_integer(milliseconds, _INT64_MIN, _INT64_END))


def _read_db_pointer(fields: dict[str, Any]) -> DBPointer:
    namespace, id_ = _members(fields["$dbPointer"], "$ref", "$id")
    return DBPointer(_text(namespace), ObjectId(_text(*_members(id_, "$oid"))))


def _read_double(fields: dict[str, Any]) -> float:
    text = _text(fields["$numberDouble"])
    value = float(text)
    if not math.isfinite(value) and text not in {"NaN", "Infinity", "-Infinity"}:
        raise ValueError("not a double")
    return value


def _read_regex(fields: dict[str, Any]) -> Regex[str] | RawRegex:
    pattern, options = _members(fields["$regularExpression"], "pattern", "options")
    return make_regex(_text(pattern), "".join(sorted(_text(options))))


def _read_timestamp(fields: dict[str, Any]) -> Timestamp:
    seconds, increment = _members(fields["$timestamp"], "t", "i")
    return Timestamp(seconds, increment)


def _read_uuid(fields: dict[str, Any]) -> Binary:
    text = _text(fields["$uuid"])
    if _UUID.fullmatch(text) is None:
        raise ValueError("not a UUID")
    return Binary(bytes.fromhex(text.replace("-", "")), 4)


def _require_one(fields: dict[str, Any], name: str) -> bool:
    if type(fields[name]) is not int or fields[name] != 1:
        raise ValueError("not 1")
    return True


_READERS: Final[dict[str, Callable[[dict[str, Any]], Any]]] = {
    "$binary": _read_binary,
    "$code": _read_code,
    "$date": _read_date,
    "$dbPointer": _read_db_pointer,
    "$maxKey": lambda fields: _require_one(fields, "$maxKey") and MaxKey(),
    "$minKey": lambda fields: _require_one(fields, "$minKey") and MinKey(),
    "$numberDecimal": lambda fields: decimal_bits.parse(_text(fields["$numberDecimal"])),
    "$numberDouble": _read_double,
    "$numberInt": lambda fields: _integer(fields["$numberInt"], _INT32_MIN, _INT32_END),
    "$numberLong": lambda fields: Int64(_integer(fields["$numberLong"], _INT64_MIN, _INT64_END)),
    "$oid": lambda fields: ObjectId(bytes.fromhex(fields["$oid"])),
    "$regularExpression": _read_regex,
    "$scope": _read_code,
    "$symbol": lambda fields: Symbol(_text(fields["$symbol"])),
    "$timestamp": _read_timestamp,
    "$undefined": lambda _: UNDEFINED,
    "$uuid": _read_uuid,
}
"""Readers for Extended JSON type wrappers, by the name of the object's first field."""

TYPE_TAGS: Final = frozenset(_READERS)
_TWO_FIELDS: Final = frozenset(("$binary", "$code", "$scope"))
_MALFORMED: Final = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError, InvalidId)
_PLAIN: Final = frozenset((bool, float, str, type(None)))


def read_value(value: Any) -> Any:
    """Read a parsed object, array or integer. Raises like `from_json`."""
    if type(value) is dict:
        for first in value:
            reader = _READERS.get(first)
            if reader is None:
                break
            if len(value) > 1 and first not in _TWO_FIELDS:
                raise _malformed_value(first)
            try:
                return reader(value)
            except _MALFORMED:
                raise _malformed_value(first) from None
        # `_read_fields` is inlined to save a stack frame, because documents nest to 200 levels.
        fields = value.items() if len(value) <= CHUNK else paced(value.items())
        return {name: item if type(item) in _PLAIN else read_value(item) for name, item in fields}
    if type(value) is list:
        items = value if len(value) <= CHUNK else paced(value)
        return [item if type(item) in _PLAIN else read_value(item) for item in items]
    if _INT32_MIN <= value < _INT32_END:
        return value
    return Int64(value)


def _read_fields(fields: dict[str, Any]) -> Document:
    return {
        name: value if type(value) in _PLAIN else read_value(value)
        for name, value in (fields.items() if len(fields) <= CHUNK else paced(fields.items()))
    }


def from_json(value: dict[str, Any]) -> Document:
    """Build a document from parsed JSON: the plain form, the exact form or any Extended JSON v2.

    An object whose first field is an unknown `$` name remains an object.

    Raises:
        MongoError: FailedToParse (9) for a malformed type wrapper, InvalidBSON (22) for invalid
            bytes in the exact form.
    """
    if EXACT in value:
        return bson_codec.decode(raw_from_line(value))
    return _read_fields(value)


def raw_from_line(value: dict[str, Any]) -> bytes:
    """Return the original BSON bytes of a parsed line that `document_line` wrote.

    Raises:
        MongoError: FailedToParse (9) for a malformed type wrapper, InvalidBSON (22) or Overflow
            (15) for a value that cannot be encoded.
    """
    if EXACT in value:
        try:
            return a2b_base64(value[EXACT])
        except TypeError, ValueError:
            raise _malformed_value(EXACT) from None
    return bson_codec.encode(_read_fields(value))
