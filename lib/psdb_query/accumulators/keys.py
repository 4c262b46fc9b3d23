"""Hash keys that are equal exactly when BSON values are equal, for groups, sets and joins.

Strings, integers, doubles other than NaN, and null are their own keys, which Python hashes quickly.
Equal numbers of different types share a key, as do a symbol and its string. All other values use
their order key (bytes). The two kinds of key cannot collide, because binary values also use their
order keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import repeat
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Symbol
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Collation
from psdb_query.numeric import decimal_of

_SELF: Final = {str, int, Int64, type(None)}
_SELF_COLLATED: Final = {int, Int64, type(None)}


def key_of(value: Any, collation: Collation | None = None) -> Any:
    """Return the hash key of a value. MISSING is its own key."""
    kind = type(value)
    if kind is str:
        return value if collation is None else order.key(value, collation)
    if kind in _SELF_COLLATED or value is MISSING:
        return value
    if kind is float:
        return value if value == value else order.key(value)
    if kind is Decimal128:
        return _decimal_key(value)
    if kind is Symbol:
        return key_of(value.name, collation)
    return order.key(value, collation)


def _decimal_key(value: Decimal128) -> Any:
    """Return the key of an equal int or double, if there is one, otherwise the order key."""
    number = decimal_of(value)
    if number.is_nan():
        return order.key(value)
    if number.is_infinite():
        return float(number)
    if number.adjusted() <= 400 and number == number.to_integral_value():
        return int(number)
    double = float(number)
    return double if number == number.from_float(double) else order.key(value)


def numbered(keys: Iterable[Any], numbers: dict[Any, int]) -> Iterator[int]:
    """Yield the number of each key. A key that is not in `numbers` is added with the next one."""
    return map(numbers.setdefault, keys, map(len, repeat(numbers)))


def keys_of(values: list[Any], collation: Collation | None = None) -> list[Any]:
    """Return the keys of many values, which is the same list if all are their own keys."""
    kinds = set(map(type, values))
    if kinds <= (_SELF if collation is None else _SELF_COLLATED):
        return values
    return [key_of(value, collation) for value in paced(values)]
