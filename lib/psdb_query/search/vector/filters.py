"""The pre-filters of `$vectorSearch`, a subset of the query language with its own semantics.

An index stores the values of each filter path as a keyword column.
Unlike in `$match`, null matches only an explicit null, and strings ignore the collation.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import paced
from psdb_query.search.arrays import Array
from psdb_query.search.model import search_error
from psdb_query.search.segments import selection
from psdb_query.search.segments.builders import arrays_of
from psdb_query.search.segments.columns import KeywordColumn
from psdb_query.search.slices import pace_elements


class Documents(Struct, frozen=True):
    """The documents of one level of a segment, with their columns by path and kind."""

    count: int
    columns: Mapping[str, Mapping[str, Any]]


type Predicate = Callable[[Documents], Array]
"""Returns a mask by document number."""

FILTER: Final = "filter"
"""The kind of a filter path's column."""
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
_RANGES: Final = ("$gt", "$gte", "$lt", "$lte")


def term_of(value: Any) -> bytes | None:
    """Return a term that sorts like a value and begins with its type, or None if not indexable."""
    tag = _TYPE_TAGS.get(type(value))
    is_other_binary = type(value) is Binary and value.subtype != UUID_SUBTYPE
    if tag is None or is_other_binary or value != value:  # or NaN
        return None
    return tag + order.key(value)


def terms_version() -> str:
    """Return the terms of some values, which change with the encoding of sort keys."""
    numbers = (-1.5, 0, 1, Int64(2**53 + 1), 1e300)
    others = (
        None,
        True,
        "é\0",
        DatetimeMS(-1),
        ObjectId(bytes(12)),
        Binary(bytes(16), UUID_SUBTYPE),
    )
    return repr([term_of(value) for value in (*numbers, *others)])


class PreFilter:
    """A compiled pre-filter.

    Args:
        name: The option that it was given in, for error messages.

    Attributes:
        paths: The paths that it reads, in order.
        matches: The predicate, or None if every document matches.
    """

    def __init__(self, spec: Any, name: str) -> None:
        self._name = name
        self.paths: dict[str, None] = {}
        self._conditions = 0
        self.matches = None if spec == {} else self._clause(spec)

    def _invalid(self, problem: str) -> Exception:
        return search_error(f'"{self._name}" {problem}')

    def _clause(self, spec: Any) -> Predicate:
        if type(spec) is not dict:
            raise self._invalid("must be a document")
        if not spec:
            raise self._invalid("cannot contain an empty clause")
        parts = [
            self._logical(name, value) if name.startswith("$") else self._field(str(name), value)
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
        parts = [self._operator(path, str(name), operand) for name, operand in operators.items()]
        return _combined(operator.and_, parts)

    def _operator(self, path: str, name: str, operand: Any) -> Predicate:
        self._conditions += 1
        if self._conditions > CONDITIONS_MAX:
            raise self._invalid(f"cannot have more than {CONDITIONS_MAX} conditions")
        if name in ("$eq", "$in", "$ne", "$nin"):
            keys = self._list(name, operand) if name.endswith("in") else [self._operand(operand)]
            has = partial(_has_value, path, partial(_equal_to, keys))
            return has if name in ("$eq", "$in") else _negated(has)
        if name in _RANGES:
            if operand is None:
                raise self._invalid(f"does not support null with {name}")
            return partial(_has_value, path, partial(_within, name[1:], self._operand(operand)))
        if name == "$exists":
            if type(operand) is not bool:
                raise self._invalid("requires a boolean for $exists")
            exists = partial(_has_value, path, None)
            return exists if operand else _negated(exists)
        if name == "$not" and type(operand) is dict and operand:
            return _negated(self._field(path, operand))
        raise self._invalid(f"does not support {name} in the condition on '{path}'")

    def _operand(self, value: Any) -> bytes:
        key = term_of(value)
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


def _has_value(
    path: str, select: Callable[[KeywordColumn], Array] | None, documents: Documents
) -> Array:
    """Return which documents have an entry that a function selects, or any entry."""
    mask = np.zeros(documents.count, bool)
    if (stored := documents.columns.get(path, {}).get(FILTER)) is not None:
        column = arrays_of(stored)
        docs = column.docs.read()
        mask[docs if select is None else docs[select(column)]] = True
        pace_elements(len(docs))
    pace_elements(documents.count // 8)
    return mask


def _equal_to(terms: list[bytes], column: KeywordColumn) -> Array:
    return selection.equal_to(column.dictionary, column.values.read(), terms)


def _within(name: str, bound: bytes, column: KeywordColumn) -> Array:
    same_type = {"gte": bound[:1], "lt": bytes([bound[0] + 1])}
    return selection.within(column.dictionary, column.values.read(), same_type | {name: bound})


def _negated(predicate: Predicate) -> Predicate:
    def evaluate(documents: Documents) -> Array:
        return ~predicate(documents)

    return evaluate


def _combined(combine: Callable[[Array, Array], Array], parts: list[Predicate]) -> Predicate:
    def evaluate(documents: Documents) -> Array:
        mask = parts[0](documents)
        for part in parts[1:]:
            mask = combine(mask, part(documents))
        return mask

    return evaluate
