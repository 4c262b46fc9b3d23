"""Text that is typed over one value, which is read as that value's type.

A table shows most values without their constructor, so `21.50` may be a decimal, a double or, for
the user, a string. The stored value decides. A null has no type to keep, and a number may not fit
its type; the values of other documents in the same column then decide.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Final, NamedTuple
from uuid import UUID

from bson import Binary, DatetimeMS, Decimal128, Int64, ObjectId
from bson.errors import BSONError

from psdb.dashboard.data.document_text import editable_value, parse_any
from psdb.dashboard.errors import BadRequestError
from psdb_base.documents.values import MISSING
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError

_QUOTED: Final = re.compile(r"""\s*(?:".*|'.*'\s*)""", re.DOTALL)
_NOTATION: Final = re.compile(
    r"\s*(?:[{\[/]|(?:new )?[A-Za-z][\w.]*\(|(?:true|false|null|undefined)\s*$)"
)
_NUMBER: Final = re.compile(r"\s*-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?\s*")
_LEADING_ZERO: Final = re.compile(r"\s*[-+]?0\d+(?:\.\d*)?\s*")
_NUMBER_TYPES: Final = {Decimal128: "decimal", Int64: "long", float: "double", int: "int"}
_CHANGE_TYPE: Final = 'to store another type, select "Change the type"'

type Column = Callable[[list[str] | None], list[Any]]
"""Returns other values of a cell's column: those of the named types, or any but null."""


class _BareForm(NamedTuple):
    read: Callable[[str], Any]
    description: str


def _date(text: str) -> DatetimeMS:
    if not re.match(r"\d{4}-\d\d-\d\d", text):  # Python would also read 20251027
        raise ValueError(text)
    date = datetime.fromisoformat(text)
    return DatetimeMS(date if date.tzinfo else date.replace(tzinfo=UTC))


_BARE_FORMS: Final[dict[type, _BareForm]] = {
    Binary: _BareForm(lambda text: Binary.from_uuid(UUID(text)), "binary data of this subtype"),
    DatetimeMS: _BareForm(_date, "a date in UTC, such as 2026-01-31 or 2026-01-31 14:30:00"),
    Decimal128: _BareForm(Decimal128, "a decimal, such as 21.50"),
    Int64: _BareForm(Int64, "a 64-bit integer"),
    ObjectId: _BareForm(ObjectId, "an ObjectId of 24 hexadecimal digits"),
    bool: _BareForm(lambda _text: MISSING, "true or false"),  # which are notation
    float: _BareForm(float, "a double, such as 21.5"),
    int: _BareForm(int, "a 32-bit integer"),
}


def read_like(stored: Any, text: str, column: Column = lambda _types: []) -> Any:
    """Return the value of `text` for a cell that has `stored`, or raise BadRequestError."""
    if text == editable_value(stored):
        return stored
    if stored is None:
        return _read_for_null(text, column)
    try:
        return _read_as(stored, text)
    except BadRequestError:
        if type(stored) in _NUMBER_TYPES and _NUMBER.fullmatch(text):
            others = [name for kind, name in _NUMBER_TYPES.items() if kind is not type(stored)]
            if (value := _read_as_any(column(others), text)) is not MISSING:
                return value
        raise


def read_typed(text: str) -> Any:
    """Return a value whose notation gives its type."""
    if _LEADING_ZERO.fullmatch(text):
        raise BadRequestError(
            f'a number would lose the leading zero; omit it, or write "{text.strip()}" for a string'
        )
    return parse_any(text)


def _read_for_null(text: str, column: Column) -> Any:
    if _QUOTED.fullmatch(text):
        return _string(text)
    others = column(None)
    if (value := _read_as_any(others, text)) is not MISSING:
        return value
    if _NOTATION.match(text) or _NUMBER.fullmatch(text):
        return parse_any(text)
    if others:
        return _read_as(others[0], text)  # which says what the column expects
    return text


def _read_as_any(others: list[Any], text: str) -> Any:
    """Read a text as the most frequent of some values' types that it fits, or return MISSING."""
    examples = {_type_of(value): value for value in others}
    for kind, _ in Counter(map(_type_of, others)).most_common():
        with suppress(BadRequestError):
            if not _alters(value := _read_as(examples[kind], text), text):
                return value
    return MISSING


def _alters(value: Any, text: str) -> bool:
    """Return whether a number lacks a part of its text, such as the sign of `+4930` or a digit."""
    if type(value) not in _NUMBER_TYPES or _NOTATION.match(text):
        return False
    if not _NUMBER.fullmatch(text):
        return True
    return type(value) is float and Decimal(repr(value)) != Decimal(text)


def _read_as(stored: Any, text: str) -> Any:
    if type(stored) in _NUMBER_TYPES and _LEADING_ZERO.fullmatch(text):
        raise BadRequestError(f"a number has no leading zero; {_CHANGE_TYPE}")
    if type(stored) is str:
        return _string(text)
    bare = _BARE_FORMS.get(type(stored))
    with suppress(ArithmeticError, BSONError, MongoError, TypeError, ValueError):
        if _NOTATION.match(text):
            value = parse_any(text)
        else:
            value = bare.read(text.strip()) if bare else MISSING
        if value is not MISSING and _type_of(value) == _type_of(stored):
            # Text does not show the payload of a NaN, or the spelling of a noncanonical decimal.
            return stored if editable_value(value) == editable_value(stored) else value
    expected = bare.description if bare else "a value of the same type"
    raise BadRequestError(f"expected {expected}; {_CHANGE_TYPE}")


def _string(text: str) -> str:
    if not _QUOTED.fullmatch(text):
        return text
    with suppress(BadRequestError):
        if type(value := parse_any(text)) is str:
            return value
    raise BadRequestError(r'expected one string, with its inner quotes escaped as in "say \"hi\""')


def _type_of(value: Any) -> tuple[int, int]:
    """Return the BSON type with which a value is stored, and its binary subtype."""
    return bson_codec.encode({"": value})[4], getattr(value, "subtype", 0)
