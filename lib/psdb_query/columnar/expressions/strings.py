"""Kernels for string operators. They skip the checks that row code repeats for each string."""

from __future__ import annotations

from itertools import chain
from typing import Final

from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.numpy_import import np
from psdb_query.columnar.column import (
    DATE,
    ELEMENTS_MAX,
    INT,
    INTEGERS,
    OBJECT_ID,
    STRING,
    Column,
    used_strings,
)
from psdb_query.columnar.expressions.core import ColumnScope, Kernel, evaluate, strict
from psdb_query.columnar.expressions.dates import formatted
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import arrays, distinct_rows
from psdb_query.columnar.segments import Ints
from psdb_query.dates.format import ISO_UTC
from psdb_query.dates.timezones import UTC
from psdb_query.expressions.core import Expr

_DATE_BITS: Final = 45
"""Such dates have years of four digits, so their conversion cannot fail."""


def _texts(expr: Expr, scope: ColumnScope) -> tuple[list[str], Ints]:
    """Evaluate an operand that must be a string. Return the strings, and the one of each row."""
    column = evaluate(expr, scope)
    require(column.kinds == {STRING})
    strings, codes = used_strings(column.strings, column.data)
    return list(strings), codes


def _to_string(operand: Column) -> Column:
    if operand.kinds <= INTEGERS:
        codes, first = distinct_rows([operand], len(operand))
        return Column.uniform(STRING, codes, list(map(str, operand.data[first].tolist())))
    if operand.kinds == {DATE} and not (np.abs(operand.data) >> _DATE_BITS).any():
        return formatted(operand.data, [], UTC, ISO_UTC)
    require(operand.kinds <= {OBJECT_ID, STRING})
    return Column.uniform(STRING, operand.data, operand.strings)


def _length(expr: Expr, scope: ColumnScope) -> Column:
    texts, codes = _texts(expr.operands[0], scope)
    return Column.uniform(INT, np.fromiter(map(len, texts), np.int64)[codes])


def _byte_length(expr: Expr, scope: ColumnScope) -> Column:
    texts, codes = _texts(expr.operands[0], scope)
    return Column.uniform(INT, np.fromiter(map(len, map(str.encode, texts)), np.int64)[codes])


def _concat(*operands: Column) -> Column:
    require(operands and all(operand.kinds == {STRING} for operand in operands))
    codes, first = distinct_rows(operands, len(operands[0]))
    parts = [operand.take(first).values() for operand in operands]
    require(sum(map(len, chain.from_iterable(parts))) < DOCUMENT_BYTES_MAX // 4)
    return Column.uniform(STRING, codes, list(map("".join, zip(*parts, strict=True))))


def _substring(expr: Expr, scope: ColumnScope) -> Column:
    source, *bounds = expr.operands
    require(all(type(bound.value) is int and 0 <= bound.value < 2**31 for bound in bounds))
    start, end = bounds[0].value, bounds[0].value + bounds[1].value
    texts, codes = _texts(source, scope)
    return Column.of([text[start:end] for text in texts]).take(codes)


def _split(expr: Expr, scope: ColumnScope) -> Column:
    source, separator = expr.operands[0], expr.operands[1].value
    require(type(separator) is str and separator)
    texts, codes = _texts(source, scope)
    require(sum(map(len, texts)) <= ELEMENTS_MAX)
    parts = [text.split(separator) for text in texts]
    lengths = np.fromiter(map(len, parts), np.int64)
    return arrays(lengths, Column.of(list(chain.from_iterable(parts)))).take(codes)


KERNELS: Final[dict[str, Kernel]] = {
    "$concat": strict(_concat),
    "$split": _split,
    "$strLenBytes": _byte_length,
    "$strLenCP": _length,
    "$substrCP": _substring,
    "$toString": strict(_to_string),
}
