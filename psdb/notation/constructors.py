"""The constructors of mongosh notation, such as `ObjectId("…")` and `new Date(2026, 0, 31)`."""

from __future__ import annotations

import base64
import secrets
import struct
import time
import uuid
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final, NamedTuple

from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS

from psdb.notation import dates

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class Constructor(NamedTuple):
    """`make` raises one of `ARGUMENT_ERRORS` for arguments that do not fit; `usage` shows some."""

    make: Callable[..., Any]
    usage: str


ARGUMENT_ERRORS: Final = (
    ArithmeticError,
    AttributeError,
    LookupError,
    TypeError,
    ValueError,
    struct.error,
)


def milliseconds(date: datetime | DatetimeMS) -> int:
    return int(date if isinstance(date, DatetimeMS) else DatetimeMS(date))


def _now() -> int:
    return time.time_ns() // 10**6


def _date(parse: Callable[[str], int], *parts: Any) -> datetime | DatetimeMS:
    if len(parts) != 1:
        count = dates.from_local(dates.utc(*parts)) if parts else _now()
    elif isinstance(parts[0], datetime | DatetimeMS):
        return parts[0]
    else:
        count = parse(parts[0]) if isinstance(parts[0], str) else int(parts[0])
    try:
        return _EPOCH + timedelta(milliseconds=count)
    except OverflowError:
        return DatetimeMS(count)


def _iso_date(*parts: Any, carries: bool) -> datetime | DatetimeMS:
    if len(parts) > 1:
        raise TypeError
    return _date(partial(dates.parse_iso, carries=carries), *parts)


def _binary(data: bytes, subtype: int = 0) -> bytes:
    return Binary(data, subtype) if subtype else data


def _from_base64(text: str, subtype: int = 0) -> bytes:
    return _binary(base64.b64decode("".join(text.split()), validate=True), subtype)


def _sixteen_bytes(text: str, subtype: int) -> Binary:
    data = bytes.fromhex(text.replace("-", ""))
    if len(data) != 16:
        raise ValueError
    return Binary(data, subtype)


def _uuid(text: str | None = None) -> Binary:
    if text is not None:
        return _sixteen_bytes(text, 4)
    return Binary(uuid.UUID(bytes=secrets.token_bytes(16), version=4).bytes, 4)


def _vector(header: int, code: str, values: list[Any], padding: int = 0) -> Binary:
    return Binary(struct.pack(f"<BB{len(values)}{code}", header, padding, *values), 9)


def _long(low: Any = 0, high: int | None = None) -> Int64:
    number = int(low) if high is None else (high << 32) + (low & 0xFFFFFFFF)
    if not -(2**63) <= number < 2**63:
        raise OverflowError
    return Int64(number)


def _timestamp(seconds: Any = 0, increment: int = 0) -> Timestamp:
    if isinstance(seconds, dict):
        return Timestamp(seconds["t"], seconds["i"])
    return Timestamp(seconds, increment)


def _db_ref(collection: str, key: Any, database: str | None = None, fields: Any = ()) -> Any:
    return {
        "$ref": collection,
        "$id": key,
        **({"$db": database} if database else {}),
        **dict(fields),
    }


def _object_id(value: Any = None) -> ObjectId:
    if value is not None and not ObjectId.is_valid(value):
        raise ValueError
    return ObjectId(value)


def _date_readers(*, carries: bool) -> dict[str, Constructor]:
    parse, usage = partial(dates.parse, carries=carries), '("2026-01-31T12:00:00Z")'
    return {
        "Date": Constructor(partial(_date, parse), usage),
        "Date.parse": Constructor(parse, '("2026-01-31")'),
        "ISODate": Constructor(partial(_iso_date, carries=carries), usage),
    }


CHECKED_DATES: Final = _date_readers(carries=False)
"""The constructors that read a date, in a form that refuses a day beyond its month's last."""
_DECIMAL: Final = Constructor(lambda text: Decimal128(str(text)), '("1.50")')
_INT: Final = Constructor(lambda number=0: int(number), "(5)")
_LONG: Final = Constructor(_long, '("5")')
_NUMBERS: Final = Constructor(lambda values: list(values), "([1, 2])")  # noqa: PLW0108
_OBJECT_ID: Final = Constructor(_object_id, '("…"), with 24 hexadecimal digits')
_REGEX: Final = Constructor(lambda pattern, options="": Regex(pattern, options), '("^a", "i")')
CONSTRUCTORS: Final[dict[str, Constructor]] = {
    **_date_readers(carries=True),
    "BSONRegExp": _REGEX,
    "BSONSymbol": Constructor(str.__str__, '("name")'),  # a symbol equals its string
    "BinData": Constructor(lambda subtype, text: _from_base64(text, subtype), '(0, "YQ==")'),
    "Binary.createFromBase64": Constructor(_from_base64, '("YQ==", 0)'),
    "Binary.createFromHexString": Constructor(
        lambda text, subtype=0: _binary(bytes.fromhex(text), subtype), '("00ff", 0)'
    ),
    "Binary.fromFloat32Array": Constructor(
        lambda values: _vector(0x27, "f", values), "(new Float32Array([1.5, 2]))"
    ),
    "Binary.fromInt8Array": Constructor(
        lambda values: _vector(0x03, "b", values), "(new Int8Array([1, -2]))"
    ),
    "Binary.fromPackedBits": Constructor(
        lambda values, padding=0: _vector(0x10, "B", values, padding), "(new Uint8Array([128]), 7)"
    ),
    "Boolean": Constructor(bool, "(true)"),
    "Code": Constructor(lambda text, scope=None: Code(text, scope), '("f()")'),
    "DBRef": Constructor(_db_ref, '("users", 1)'),
    "Date.UTC": Constructor(dates.utc, "(2026, 0, 31)"),
    "Date.now": Constructor(_now, "()"),
    "Decimal128": _DECIMAL,
    "Double": Constructor(float, "(1.5)"),
    "Float32Array": _NUMBERS,
    "HexData": Constructor(
        lambda subtype, text: _binary(bytes.fromhex(text), subtype), '(0, "00ff")'
    ),
    "Int32": _INT,
    "Int8Array": _NUMBERS,
    "Long": _LONG,
    "MD5": Constructor(lambda text: _sixteen_bytes(text, 5), '("…"), with 32 hexadecimal digits'),
    "MaxKey": Constructor(MaxKey, "()"),
    "MinKey": Constructor(MinKey, "()"),
    "NumberDecimal": _DECIMAL,
    "NumberInt": _INT,
    "NumberLong": _LONG,
    "ObjectId": _OBJECT_ID,
    "ObjectId.createFromHexString": _OBJECT_ID,
    "ObjectId.createFromTime": Constructor(
        lambda seconds: ObjectId(struct.pack(">I8x", int(seconds))), "(1767225600)"
    ),
    "RegExp": _REGEX,
    "Timestamp": Constructor(_timestamp, "({t: 1, i: 2})"),
    "UUID": Constructor(_uuid, '("00112233-4455-6677-8899-aabbccddeeff")'),
    "Uint8Array": _NUMBERS,
}
