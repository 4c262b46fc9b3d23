"""Kernels for operators on objects and on the types of values."""

from __future__ import annotations

from typing import Final

from psdb_query.columnar.column import BOOL, IN_HEAP, MISSING, NUMBERS, OBJECT, OTHER, Column
from psdb_query.columnar.expressions.core import ColumnScope, Kernel, evaluate, operands_of, strict
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import with_fields
from psdb_query.columnar.segments import factorize
from psdb_query.describe import type_name
from psdb_query.expressions.core import OBJECT_LITERAL, Expr


def _is_number(operand: Column) -> Column:
    require(OTHER not in operand.kinds)
    return Column.uniform(BOOL, operand.has(NUMBERS))


def _type(operand: Column) -> Column:
    require(OTHER not in operand.kinds)
    groups, first = factorize([operand.tags], len(operand))
    return Column.of(list(map(type_name, operand.take(first).values()))).take(groups)


def _merge_objects(expr: Expr, scope: ColumnScope) -> Column:
    """Handle the usual case, in which object literals set some fields of an object."""
    require(len(expr.operands) > 1)
    first, *literals = expr.operands
    require(all(literal.operator == OBJECT_LITERAL for literal in literals))
    merged = evaluate(first, scope)
    require(merged.kinds == {OBJECT})
    for literal in literals:
        fields = dict(zip(literal.argument, operands_of(literal, scope), strict=True))
        require(all(values.kinds.isdisjoint({MISSING, *IN_HEAP}) for values in fields.values()))
        merged = with_fields(merged, fields)
    return merged


KERNELS: Final[dict[str, Kernel]] = {
    "$isNumber": strict(_is_number),
    "$mergeObjects": _merge_objects,
    "$type": strict(_type),
}
