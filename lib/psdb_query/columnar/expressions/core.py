"""Evaluation of a compiled expression on a batch.

An operator with a kernel works on the columns of its operands. For any other operator, and for
operands that its kernel does not handle, the row implementation runs once for each distinct
combination of inputs. `$toUpper` of a field with five values thus costs five calls per batch.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from itertools import islice
from typing import Any, Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.columnar.column import (
    ARRAY,
    BOOL,
    DOUBLE,
    IN_HEAP,
    INTEGERS,
    MISSING,
    NULLISH,
    OBJECT,
    OTHER,
    UNDEFINED_ENTRY,
    Column,
    used_strings,
)
from psdb_query.columnar.fallback import UnsupportedError, count_kernel, require
from psdb_query.columnar.nested import arrays, distinct_inputs, objects, pruned
from psdb_query.columnar.segments import Array, Ints, Mask, segment_sums
from psdb_query.context import VOLATILE, Env
from psdb_query.expressions import core as rows
from psdb_query.expressions.core import Expr, truthy
from psdb_query.expressions.table import COMPARING, VECTORIZED
from psdb_query.sizes import repeats
from psdb_query.stages.batch_sizes import memory_of

_ROW_STEPS: Final = 10
_VALUE_BYTES_MAX: Final = 32 * 1024 * 1024


class ColumnScope(Struct, frozen=True):
    """The inputs of an expression.

    Attributes:
        documents: The batch.
        env: The variables that are the same for all rows.
        variables: The variables of enclosing `$let`, `$map` and `$filter` operators, row by row.
    """

    documents: Column
    env: Env
    variables: Mapping[str, Column] = {}

    def __len__(self) -> int:
        return len(self.documents)

    def take(self, selected: Array | slice) -> ColumnScope:
        variables = {name: column.take(selected) for name, column in self.variables.items()}
        return ColumnScope(self.documents.take(selected), self.env, variables)

    def binding(self, variables: Mapping[str, Column]) -> ColumnScope:
        return ColumnScope(self.documents, self.env, {**self.variables, **variables})


type Kernel = Callable[[Expr, ColumnScope], Column]
"""The vectorized form of an operator. It may raise UnsupportedError."""


def is_vectorizable(expr: Expr) -> bool:
    """Return whether an expression is a pure function of the document and the variables."""
    return VOLATILE not in expr.variables


def evaluate(expr: Expr, scope: ColumnScope) -> Column:
    """Evaluate an expression for every row."""
    if not len(scope):
        return Column.filled(MISSING, 0)
    count_kernel(len(scope))
    kernel = _kernel_of(expr.operator)
    if kernel is not None and not (expr.has_collation and expr.operator in COMPARING):
        try:
            return kernel(expr, scope)
        except UnsupportedError:
            pass
    if expr.function is None or not expr.operands or any(map(_copies_fields, expr.operands)):
        return by_rows(expr, scope)
    operands = operands_of(expr, scope)
    groups, first = distinct_inputs(operands, len(scope))
    values = [operand.take(first).values() for operand in operands]
    # A result can be as large as its operands. Row code handles large ones a few at a time.
    require(sum(map(memory_of, values)) <= _VALUE_BYTES_MAX)
    return Column.of(list(map(expr.function, *map(paced, values)))).take(groups)


def _copies_fields(expr: Expr) -> bool:
    """Return whether a kernel would return copied BSON, which row code would have to decode."""
    if expr.operator in ("$filter", "$map"):
        return _copies_fields(expr.operands[0])
    return expr.operator == "$objectToArray"


def operands_of(expr: Expr, scope: ColumnScope) -> list[Column]:
    return [evaluate(operand, scope) for operand in expr.operands]


def strict(compute: Callable[..., Column]) -> Kernel:
    """Build the kernel of an operator that always evaluates all of its operands."""
    return lambda expr, scope: compute(*operands_of(expr, scope))


@cache
def _kernel_of(operator: str) -> Kernel | None:
    if operator not in VECTORIZED:
        return _SYNTAX.get(operator)
    module = importlib.import_module(f"psdb_query.columnar.expressions.{VECTORIZED[operator]}")
    kernel: Kernel = module.KERNELS[operator]
    return kernel


def by_rows(expr: Expr, scope: ColumnScope) -> Column:
    """Run the row implementation once for each distinct combination of inputs."""
    documents, inputs = pruned(scope.documents, expr.paths)
    bound = {name: column for name, column in scope.variables.items() if name in expr.variables}
    for name, column in bound.items():
        inputs += pruned(column, _paths_in(name, expr))[1]
    groups, first = distinct_inputs(inputs, len(scope))
    envs = [scope.env] * len(first)
    for name, column in bound.items():
        values = column.take(first).values()
        envs = [{**env, name: value} for env, value in zip(envs, values, strict=True)]
    pending = map(expr.evaluate, documents.take(first).values(), envs)
    results: list[Any] = []
    size = 0
    while some := list(islice(pending, 16)):
        pace(_ROW_STEPS * len(some))
        results += some
        size += len(some) * memory_of(some[0])
        require(size <= _VALUE_BYTES_MAX)
    return Column.of(results).take(groups)


def _paths_in(variable: str, root: Expr) -> set[str]:
    """Return the paths that an expression may read in a variable; "" means its whole value."""
    paths, readers = set(), [root]
    for expr in readers:
        readers += (inner := [each for each in expr.operands if variable in each.variables])
        if not inner:
            paths.add(".".join(expr.argument[1]) if expr.operator == rows.VARIABLE else "")
    return paths


def truth(column: Column) -> Mask:
    """Coerce values to booleans; see `psdb_query.expressions.core.truthy`."""
    if column.kinds <= INTEGERS | NULLISH | {BOOL}:
        return column.data.astype(bool)
    mask = np.where(column.has(INTEGERS | NULLISH | {BOOL, DOUBLE}), column.doubles() != 0, True)
    if OTHER in column.kinds:
        rare = column.tags == OTHER
        mask[rare] = list(map(truthy, column.take(rare).values()))
    return mask


def nullish(column: Column) -> Mask:
    """Return which rows are null or missing. Undefined is unsupported."""
    if OTHER in column.kinds:
        entries, _ = used_strings(column.strings, column.data[column.tags == OTHER])
        require(UNDEFINED_ENTRY not in entries)
    return column.has(NULLISH)


def kept_elements(lengths: Ints, elements: Column, keep: Mask) -> Column:
    """Return arrays of only the masked elements."""
    return arrays(segment_sums(keep, lengths), elements.take(keep))


# Constants, field paths, variables and object literals


def read_path(column: Column, parts: Sequence[str]) -> Column:
    """Follow a field path; see `psdb_query.expressions.core.walk_path`."""
    if not parts:
        return column
    direct = read_path(column.field(parts[0]), parts[1:])
    if ARRAY not in column.kinds:
        return direct
    at = np.flatnonzero(column.tags == ARRAY)
    lengths, elements = column.take(at).elements()
    found = read_path(elements.blank(elements.tags != OBJECT, MISSING), parts)
    return direct.replaced(at, kept_elements(lengths, found, found.tags != MISSING))


def _variable(expr: Expr, scope: ColumnScope) -> Column:
    name, parts = expr.argument
    require(name in scope.variables)
    return read_path(scope.variables[name], parts)


def _object(expr: Expr, scope: ColumnScope) -> Column:
    fields: dict[str, Any] = dict(zip(expr.argument, operands_of(expr, scope), strict=True))
    if repeats(expr.argument):  # row code checks that nested values do not grow exponentially
        require(all(column.kinds.isdisjoint(IN_HEAP) for column in fields.values()))
    return objects(fields, len(scope))


_SYNTAX: Final[dict[str, Kernel]] = {
    rows.CONSTANT: lambda expr, scope: Column.constant(expr.value, len(scope)),
    rows.FIELD_PATH: lambda expr, scope: read_path(scope.documents, expr.argument),
    rows.OBJECT_LITERAL: _object,
    rows.VARIABLE: _variable,
}
