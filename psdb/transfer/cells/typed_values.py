"""Compares the values of a typed table, such as a Parquet file, with stored ones.

Such a table has types, but not those of the documents. A column has one type, so an export widens
numbers and writes null for a missing field. Other programs then drop what they do not know: an
ObjectId becomes text and a UUID bytes, and pandas turns NaN into null, and the integers of a column
with a null into doubles. A value that any of this explains is the stored value, unedited.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import cached_property
from typing import Any, Final
from uuid import UUID

from bson import Binary, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS

from psdb.transfer.cells.forms import NUMBER_TYPES, PARSE_ERRORS
from psdb.transfer.cells.stored_types import read_as, shows_type, typical_value
from psdb.transfer.extended_json.values import parse_value
from psdb_base.documents import order
from psdb_base.documents.values import MISSING

_INTEGERS: Final = (int, Int64)
_SCALARS: Final = frozenset({bool, DatetimeMS, float, int, Int64, ObjectId, str, type(None)})
_MARKED: Final[dict[tuple[type, int], Any]] = {
    (bytes, 12): ObjectId(bytes(12)),
    (bytes, 16): Binary(bytes(16), 4),
    (str, 24): ObjectId(bytes(12)),
    (str, 36): Binary(bytes(16), 4),
}
"""A value of the type that bytes or a text of this length may stand for."""


class Shape:
    """A column or a part of one, with the values that some stored documents have in its place.

    Attributes:
        fields: The fields of a struct. A map has none, because its names are data.
    """

    def __init__(self, name: str, stored: list[Any]) -> None:
        self.name, self.stored = name, stored
        self.fields: dict[str, Shape] = {}

    def add_field(self, name: str) -> Shape:
        if name not in self.fields:
            stored = [one[name] for one in self.stored if type(one) is dict and name in one]
            self.fields[name] = Shape(f"{self.name}.{name}", stored)
        return self.fields[name]

    @cached_property
    def items(self) -> Shape:
        """The elements of a list, or the values of a map."""
        stored = [item for one in self.stored if type(one) is list for item in one]
        stored += (item for one in self.stored if type(one) is dict for item in one.values())
        return Shape(f"{self.name}[]", stored)

    def part(self, name: str) -> Shape:
        return self.fields.get(name) or self.items

    @cached_property
    def like(self) -> Any:
        """A value of the type on which the stored values agree, or `MISSING`."""
        like = typical_value(self.stored)
        return 0.0 if type(like) is int and float in map(type, self.stored) else like

    @cached_property
    def examples(self) -> list[Any]:
        """A stored value of each type."""
        return list({type(one): one for one in self.stored if shows_type(one)}.values())


def is_null(value: Any) -> bool:
    return value is None or value is MISSING or (type(value) is float and math.isnan(value))


def is_same_scalar(value: Any, stored: Any) -> bool:
    """Recognize the most common unedited values, without the cost of a conversion."""
    kind, target = type(value), type(stored)
    if kind is target:
        return kind in _SCALARS and bool(value == stored)
    if target is ObjectId:
        return kind is str and value == str(stored)
    return target in _INTEGERS and (kind is Int64 or kind is float) and value == stored


class Comparison:
    """Gives values the stored types, and keeps what has not been edited.

    Args:
        is_whole: A struct replaces a document, whose other fields otherwise remain.
        check: Receives the shape, the value, the converted value and the stored one of each edit.
    """

    def __init__(
        self,
        *,
        is_whole: bool = False,
        check: Callable[[Shape, Any, Any, Any], None] = lambda *_: None,
    ) -> None:
        self._is_whole, self._check = is_whole, check

    def is_unedited(self, value: Any, stored: Any, shape: Shape) -> bool:
        if is_same_scalar(value, stored):
            return True
        if is_null(value) or is_null(stored):
            return is_null(value) and is_null(stored)
        if type(value) is type(stored) is dict:
            return (self._keeps_others(shape) or stored.keys() <= value.keys()) and all(
                self.is_unedited(item, stored.get(name), shape.part(name))
                for name, item in value.items()
            )
        if type(value) is type(stored) is list:
            return len(value) == len(stored) and all(
                self.is_unedited(*pair, shape.items) for pair in zip(value, stored, strict=True)
            )
        if type(value) is float and type(stored) in NUMBER_TYPES:
            return value == float(_exact(stored))
        value = convert(value, stored)
        is_number = type(value) in NUMBER_TYPES
        return order.equal(value, stored) if is_number else order.identical(value, stored)

    def merged(self, value: Any, stored: Any, shape: Shape) -> Any:
        """Return what to store for a value. `stored` may be `MISSING`, and is not changed."""
        if stored is not MISSING and self.is_unedited(value, stored, shape):
            return stored
        if is_null(value):
            return value
        converted = convert(value, stored if shows_type(stored) else shape.like)
        self._check(shape, value, converted, stored)
        if type(value) is dict:
            return self._document(value, stored, shape)
        if type(value) is list:
            return self._array(value, stored if type(stored) is list else [], shape.items)
        return converted

    def _keeps_others(self, shape: Shape) -> bool:
        return bool(shape.fields) and not self._is_whole

    def _document(self, value: dict[str, Any], stored: Any, shape: Shape) -> dict[str, Any]:
        old = stored if type(stored) is dict else {}
        merged = {name: old[name] for name in old if name in value or self._keeps_others(shape)}
        for name, item in value.items():
            if name in old or old is not stored or not is_null(item):
                merged[name] = self.merged(item, old.get(name, MISSING), shape.part(name))
        return merged

    def _array(self, values: list[Any], stored: list[Any], shape: Shape) -> list[Any]:
        """An element is the stored one in its place, one that has moved, or else an edit."""
        pairs = enumerate(zip(values, stored, strict=False))
        origins = {at: at for at, pair in pairs if self.is_unedited(*pair, shape)}
        others: dict[Any, deque[int]] = defaultdict(deque)
        for at, old in enumerate(stored):
            if at not in origins:
                others[fingerprint(old, shape)].append(at)
        for at, value in enumerate(values) if others else ():
            if at not in origins and (places := others.get(fingerprint(value, shape))):
                origins[at] = places.popleft()
        if len(values) == len(stored):
            taken = set(origins.values())
            origins |= {at: at for at in range(len(values)) if not (at in origins or at in taken)}
        return [
            self.merged(value, stored[origins[at]] if at in origins else MISSING, shape)
            for at, value in enumerate(values)
        ]


def fingerprint(value: Any, shape: Shape) -> Any:
    """Return a hashable value that a stored value shares with its unedited form."""
    if type(value) is dict and shape.fields:
        return tuple(fingerprint(value.get(name), part) for name, part in shape.fields.items())
    if type(value) is list:
        return tuple(fingerprint(item, shape.items) for item in value)
    return None if is_null(value) else order.key(convert(value, shape.like))


def convert(value: Any, like: Any) -> Any:
    """Return a value in the type of `like`, or as it is if that type cannot hold it."""
    kind, target = type(value), type(like)
    if kind is target or like is MISSING:
        return value
    if kind is str:
        return _from_text(value, like)
    if kind in NUMBER_TYPES and target in NUMBER_TYPES:
        return _number(value, like)
    if target is str and (kind is ObjectId or kind in NUMBER_TYPES):
        return str(int(value) if kind is Int64 or (kind is float and value.is_integer()) else value)
    if target is str and kind is Binary and (value.subtype, len(value)) == (4, 16):
        return str(UUID(bytes=bytes(value)))
    if kind is bytes and target is Binary and (like.subtype != 4 or len(value) == 16):
        return Binary(value, like.subtype)
    if kind is bytes and target is ObjectId and len(value) == 12:
        return ObjectId(value)
    return bytes(value) if kind is Binary and target is bytes else value


def has_lost_digits(value: Any, stored: Any, like: Any) -> bool:
    """Return whether an edited value is a long as a double has it, or a code without its zeros."""
    if type(value) is float and type(like) in _INTEGERS:
        return 2**53 <= abs(value) < 2**63
    if type(value) in NUMBER_TYPES and type(stored) is str:
        with suppress(ArithmeticError):
            return Decimal(stored) == _exact(value)
    return False


def restore(value: Any, like: Any) -> Any:
    """Reverse only what an export does to a type that Parquet lacks, if `like` has such a type."""
    if type(value) is str and value[:1] == "{" and type(like) is not str:
        with suppress(*PARSE_ERRORS):
            if type(parsed := parse_value(value)) is type(like):
                return parsed
    is_id = type(like) is ObjectId or (type(like) is Binary and like.subtype == 4)
    return convert(value, like) if is_id and value and type(value) in (bytes, str) else value


def key_readings(value: Any, shape: Shape) -> list[Any]:
    """Return the values that a key may have been, before another program dropped its mark."""
    likes = {type(like): like for like in shape.examples}
    if type(value) in (bytes, str) and (like := _MARKED.get((type(value), len(value)))):
        likes.setdefault(type(like), like)
    values = [value, *(convert(value, like) for like in likes.values())]
    if type(value) in (dict, list):
        values.append(Comparison().merged(value, MISSING, shape))
    elif type(value) is str and value.startswith(('{"$', "{}")):
        with suppress(*PARSE_ERRORS):
            values.append(parse_value(value))
    return values


def _from_text(text: str, like: Any) -> Any:
    if text[:1] == "{":
        with suppress(*PARSE_ERRORS):
            if type(parsed := parse_value(text)) is type(like):
                return parsed
    with suppress(*PARSE_ERRORS):
        return read_as(text, like, None, None) if text else None
    return text


def _number(value: Any, like: Any) -> Any:
    exact = _exact(value)
    if type(like) is Decimal128:
        return Decimal128(exact)
    if type(like) is float:
        return value if isinstance(value, int) and float(value) != value else float(exact)
    if not (exact.is_finite() and exact == exact.to_integral() and -(2**63) <= exact < 2**63):
        return value
    whole = int(value if type(value) is float else exact)
    return Int64(whole) if type(like) is Int64 or not -(2**31) <= whole < 2**31 else whole


def _exact(number: Any) -> Decimal:
    """A double stands for its shortest text, so 19.9 is not 19.899999999999998578."""
    if type(number) is Decimal128:
        return number.to_decimal()
    return Decimal(repr(number) if type(number) is float else int(number))
