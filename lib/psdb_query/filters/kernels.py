"""Vectorized predicates that test a whole column with built-in functions implemented in C.

A kernel returns the results that the scalar predicate in `predicates` would return for each value,
or an empty iterable if none matches. It returns None if the column contains types that it does not
support. Except for `$exists`, no condition with a kernel can match an array as a whole.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import repeat
from operator import attrgetter, contains, eq, is_not
from types import NoneType
from typing import Any, Final, TypeAlias

from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId

from psdb_base.values import MISSING, Missing
from psdb_query.context import CompileContext
from psdb_query.filters import tree
from psdb_query.filters.columns import Column
from psdb_query.filters.predicates import PLAIN_NUMBERS, RELATIONS, is_nan, milliseconds

Kernel: TypeAlias = Callable[[Column], Iterable[Any] | None]

_NULL_TYPES: Final[frozenset[type]] = frozenset({Missing, NoneType})
_STRINGS: Final = frozenset({str})
_COMPARABLE: Final = PLAIN_NUMBERS | _STRINGS | _NULL_TYPES
"""For these types, Python's equality and hashing agree with BSON's, except for NaN."""
_KEYS: Final[dict[type, Callable[[Any], Any]]] = {
    DatetimeMS: milliseconds,
    ObjectId: attrgetter("binary"),
}


def _compare(node: tree.Compare, ctx: CompileContext) -> Kernel | None:
    operand, relation = node.value, RELATIONS[node.op]
    kind = type(operand)
    if operand is None and node.op == "$eq":
        return lambda column: map(_NULL_TYPES.__contains__, map(type, column.values))
    if kind in _KEYS:
        key = _KEYS[kind]
        return lambda column: (
            map(relation, map(key, column.values), repeat(key(operand)))
            if column.kinds == {kind}
            else None
        )
    if not _is_comparable(operand, ctx):
        return None
    if node.op == "$eq":
        return partial(_equal, operand)
    kinds = _STRINGS if kind is str else PLAIN_NUMBERS
    return lambda column: (
        map(relation, column.values, repeat(operand)) if column.kinds <= kinds else None
    )


def _equal(operand: Any, column: Column) -> Iterable[bool] | None:
    if not column.kinds <= _COMPARABLE:
        return None
    # Most columns do not contain the operand, which `in` detects in a third of the time.
    return map(eq, column.values, repeat(operand)) if operand in column.values else ()


def _is_comparable(operand: Any, ctx: CompileContext) -> bool:
    if type(operand) is str:
        return ctx.collation is None
    return type(operand) in PLAIN_NUMBERS and not is_nan(operand)


def _membership(node: tree.In, ctx: CompileContext) -> Kernel | None:
    if node.regexes or not all(_is_comparable(value, ctx) for value in node.values):
        return None
    has = frozenset(node.values).__contains__
    return lambda column: map(has, column.values) if column.kinds <= _COMPARABLE else None


def _exists(_node: tree.Exists, _ctx: CompileContext) -> Kernel:
    return lambda column: map(is_not, column.values, repeat(MISSING))


def _pattern(node: tree.Regex, _ctx: CompileContext) -> Kernel:
    from psdb_query.regex.engine import compile_regex, quick_search

    compiled = compile_regex(node.pattern, node.options)
    search, longest = quick_search(node.pattern, node.options)

    def kernel(column: Column) -> Iterable[Any] | None:
        texts = column.values
        if column.kinds != _STRINGS:
            return None
        if compiled.literal is not None:
            return map(contains, texts, repeat(compiled.literal))
        if compiled.prefix and compiled.prefix_is_all:
            return map(str.startswith, texts, repeat(compiled.prefix))
        if max(map(len, texts), default=0) <= longest and all(map(str.isascii, texts)):
            return map(search, texts)
        return None

    return kernel


KERNELS: Final[dict[type, Callable[[Any, CompileContext], Kernel | None]]] = {
    tree.Compare: _compare,
    tree.Exists: _exists,
    tree.In: _membership,
    tree.Regex: _pattern,
}
