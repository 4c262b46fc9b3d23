"""Text that is typed over one value, which is read as that value's type.

A table shows most values without their constructor, so `21.50` may be a decimal, a double or, for
the user, a string. Only the stored value can decide.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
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
_CHANGE_TYPE: Final = 'to store another type, select "Change the type"'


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
    float: _BareForm(float, "a double, such as 21.5"),
    int: _BareForm(int, "a 32-bit integer"),
}


def read_like(stored: Any, text: str) -> Any:
    """Return the value of `text` with the type of `stored`, or raise BadRequestError."""
    if text == editable_value(stored):
        return stored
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
