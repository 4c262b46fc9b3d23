"""Repeated field names: how a `dict` holds a BSON object such as `{n: 1, n: 2}`.

A BSON object is a list of pairs, and Go programs build filters by appending to one. The decoder
gives the first occurrence of a name an ordinary key, and each later one a `RepeatedName`. Then:

- A lookup finds the first value, as a path does in MongoDB.
- Iteration, comparison and encoding see every pair in order. A request therefore keeps its meaning
  when it is forwarded, stored in the catalog or used as a cache key.
- A table of operators or options does not contain a `RepeatedName`, so a parser that expects none
  reports it as unknown. `str(name)` is the ordinary name.

MongoDB has no single rule. Filters and updates apply every pair, generated parsers reject a
repetition, and handwritten ones keep the first or the last value. Each parser states its rule with
a function of this module.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from itertools import chain
from typing import Any, Final

from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced


class RepeatedName(str):
    """A later occurrence of a field name. It equals the name, but is another dictionary key.

    A dictionary compares two keys only if their hashes are equal, and these never are.
    """

    __slots__ = ("_hash", "_occurrence")
    _hash: int
    _occurrence: int

    def __new__(cls, name: str, occurrence: int = 1) -> RepeatedName:  # noqa: PYI034
        """`occurrence` is the number of earlier fields with this name."""
        repeated = super().__new__(cls, name)
        repeated._hash, repeated._occurrence = hash(name) ^ occurrence, occurrence
        return repeated

    def __hash__(self) -> int:
        return self._hash

    def __reduce__(self) -> tuple[Any, ...]:
        return RepeatedName, (str(self), self._occurrence)


SECOND_ID: Final = RepeatedName("_id")


def field_appender(fields: Document) -> Callable[[str, Any], None]:
    """Return a function that adds a field to a new object, even if that already has the name."""
    repetitions: dict[str, int] = {}

    def append(name: str, value: Any) -> None:
        if name in fields:
            repetitions[name] = repetitions.get(name, 0) + 1
            name = RepeatedName(name, repetitions[name])
        fields[name] = value

    return append


def from_pairs(pairs: Iterable[tuple[str, Any]]) -> Document:
    """Build an object that keeps every pair."""
    fields: Document = {}
    append = field_appender(fields)
    for name, value in pairs:
        append(str(name), value)
    return fields


def repeated_name(names: Iterable[str]) -> str | None:
    """Return the first name that an object repeats, or None. Nested objects are not examined."""
    for name in names:
        if type(name) is RepeatedName:
            return str(name)
    return None


def has_repeated_names(value: Any) -> bool:
    """Return whether an object at any depth of a value repeats a name."""
    level = [value]
    while level:
        objects = [item for item in paced(level) if type(item) is dict]
        if RepeatedName in map(type, chain.from_iterable(objects)):
            return True
        arrays = [item for item in paced(level) if type(item) is list]
        level = list(chain.from_iterable(chain(map(dict.values, objects), arrays)))
    return False


def keep_first(fields: Document) -> Document:
    """Return an object with only the first value of each name."""
    if repeated_name(fields) is None:
        return fields
    return {name: value for name, value in paced(fields.items()) if type(name) is str}


def keep_last(fields: Document) -> Document:
    """Return an object with only the last value of each name, in the place of the first."""
    if repeated_name(fields) is None:
        return fields
    return {str(name): value for name, value in paced(fields.items())}


def with_single_id(doc: Document) -> Document:
    """Return a stored document with the `_id` that identifies it.

    Releases up to 0.6.0 accepted a repeated `_id`, of which only the last value is unique.
    """
    return keep_first(doc) | {"_id": keep_last(doc)["_id"]} if SECOND_ID in doc else doc


def collapsed(value: Any) -> Any:
    """Return a value as releases up to 0.6.0 decoded it: with `keep_last` at every depth."""
    if type(value) is dict:
        return {str(name): collapsed(item) for name, item in paced(value.items())}
    if type(value) is list:
        return [collapsed(item) for item in paced(value)]
    return value


def set_every_occurrence(fields: Document, name: str, value: Any) -> None:
    """Give all fields of a name one value, as aggregation does. `MISSING` removes them."""
    for key in [key for key in paced(fields) if key == name]:
        if value is MISSING:
            del fields[key]
        else:
            fields[key] = value


def single_valued(fields: Document, owner: str, replaceable: Container[str] = ()) -> Document:
    """Return an object with each name once, by the rule of MongoDB's generated parsers.

    A name may be repeated only if all its other values are null or undefined, which mean absent.

    Args:
        owner: The path of the object, for the error message.
        replaceable: Names that are exempt. Their last value counts.

    Raises:
        MongoError: IDLDuplicateField (40413).
    """
    if repeated_name(fields) is None:
        return fields
    single: Document = {}
    for key, value in paced(fields.items()):
        if single.get(name := str(key)) in (None, UNDEFINED):
            single[name] = value
        elif value not in (None, UNDEFINED):
            if name not in replaceable:
                raise MongoError(40413, f"BSON field '{owner}.{name}' is a duplicate field")
            single[name] = value
    return single


def as_options(fields: Document, owner: str, replaceable: Container[str] = ()) -> Document:
    """Like `single_valued`, and with null in place of undefined."""
    for name, value in fields.items():
        if value is UNDEFINED or type(name) is RepeatedName:
            pairs = paced(single_valued(fields, owner, replaceable).items())
            return {key: None if item is UNDEFINED else item for key, item in pairs}
    return fields
