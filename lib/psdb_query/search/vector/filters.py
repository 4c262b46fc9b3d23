"""The pre-filters of `$vectorSearch`, a subset of the query language with its own semantics.

An index stores a *cell* for each vector and filter path: the keys of the values at that path.
Unlike in `$match`, null matches only an explicit null, and strings ignore the collation.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable
from functools import reduce
from typing import Any, Final, TypeAlias

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.scheduling.pausing import paced
from psdb_query.search.model import search_error
from psdb_query.search.vector.values import Array

Cell: TypeAlias = tuple[bytes, ...]
Select: TypeAlias = Callable[[str, Callable[[Cell], bool]], Array]
"""Applies a test to the cells of one path, for a range of rows."""
Predicate: TypeAlias = Callable[[Select], Array]
"""Returns a Boolean mask over a range of rows."""

CONDITIONS_MAX: Final = 1024
_TYPE_TAGS: Final[dict[type, bytes]] = {
    bool: b"b",
    float: b"n",
    int: b"n",
    Int64: b"n",
    str: b"s",
    type(None): b"0",
    Binary: b"u",
    DatetimeMS: b"d",
    ObjectId: b"o",
}
_RANGES: Final = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


def _key(value: Any) -> bytes | None:
    """Return a key that sorts like a value and begins with its type, or None if not indexable."""
    tag = _TYPE_TAGS.get(type(value))
    is_other_binary = type(value) is Binary and value.subtype != UUID_SUBTYPE
    if tag is None or is_other_binary or value != value:  # or NaN
        return None
    return tag + order.key(value)


def cell_of(values: Iterable[Any]) -> Cell:
    return tuple(filter(None, map(_key, values)))


class PreFilter:
    """A compiled pre-filter.

    Args:
        name: The option that it was given in, for error messages.

    Attributes:
        paths: The paths that it reads, in order.
        cost: The number of its conditions.
        matches: The predicate, or None if every row matches.
    """

    def __init__(self, spec: Any, name: str) -> None:
        self._name = name
        self.paths: dict[str, None] = {}
        self.cost = 0
        self.matches = None if spec == {} else self._clause(spec)

    def _invalid(self, problem: str) -> Exception:
        return search_error(f'"{self._name}" {problem}')

    def _clause(self, spec: Any) -> Predicate:
        if type(spec) is not dict:
            raise self._invalid("must be a document")
        if not spec:
            raise self._invalid("cannot contain an empty clause")
        parts = [
            self._logical(name, value) if name.startswith("$") else self._field(name, value)
            for name, value in spec.items()
        ]
        return _combined(operator.and_, parts)

    def _logical(self, name: str, clauses: Any) -> Predicate:
        if name not in ("$and", "$nor", "$or"):
            raise self._invalid(f"does not support the operator {name}")
        if type(clauses) is not list or not clauses:
            raise self._invalid(f"requires a nonempty array for {name}")
        parts = [self._clause(clause) for clause in clauses]
        combined = _combined(operator.and_ if name == "$and" else operator.or_, parts)
        return _negated(combined) if name == "$nor" else combined

    def _field(self, path: str, condition: Any) -> Predicate:
        self.paths[path] = None
        operators = condition if type(condition) is dict and condition else {"$eq": condition}
        parts = [self._operator(path, name, operand) for name, operand in operators.items()]
        return _combined(operator.and_, parts)

    def _operator(self, path: str, name: str, operand: Any) -> Predicate:
        self.cost += 1
        if self.cost > CONDITIONS_MAX:
            raise self._invalid(f"cannot have more than {CONDITIONS_MAX} conditions")
        if name in ("$eq", "$in", "$ne", "$nin"):
            keys = self._list(name, operand) if name.endswith("in") else [self._operand(operand)]
            lacks = _each(path, frozenset(keys).isdisjoint)
            return _negated(lacks) if name in ("$eq", "$in") else lacks
        if name in _RANGES:
            if operand is None:
                raise self._invalid(f"does not support null with {name}")
            return _each(path, _in_range(_RANGES[name], self._operand(operand)))
        if name == "$exists":
            if type(operand) is not bool:
                raise self._invalid("requires a boolean for $exists")
            return _each(path, bool if operand else operator.not_)
        if name == "$not" and type(operand) is dict and operand:
            return _negated(self._field(path, operand))
        raise self._invalid(f"does not support {name} in the condition on '{path}'")

    def _operand(self, value: Any) -> bytes:
        key = _key(value)
        if key is None:
            raise self._invalid(
                "supports only values of type boolean, date, null, number, objectId, string or uuid"
            )
        return key

    def _list(self, name: str, values: Any) -> list[bytes]:
        if type(values) is not list or not values:
            raise self._invalid(f"requires a nonempty array for {name}")
        keys = list(map(self._operand, paced(values)))
        if values[0] is None or len({key[0] for key in keys}) > 1:
            raise self._invalid(f"requires values of one type other than null for {name}")
        return keys


def _in_range(compare: Callable[[bytes, bytes], bool], bound: bytes) -> Callable[[Cell], bool]:
    tag = bound[0]

    def test(cell: Cell) -> bool:
        for key in cell:  # noqa: SIM110 -- three times as fast as `any`
            if compare(key, bound) and key[0] == tag:
                return True
        return False

    return test


def _each(path: str, test: Callable[[Cell], bool]) -> Predicate:
    return lambda select: select(path, test)


def _negated(predicate: Predicate) -> Predicate:
    return lambda select: ~predicate(select)


def _combined(combine: Callable[[Array, Array], Array], parts: list[Predicate]) -> Predicate:
    return lambda select: reduce(combine, (part(select) for part in parts))
