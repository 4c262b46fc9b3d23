"""Positional window functions: `$rank`, `$denseRank`, `$documentNumber` and `$shift`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import MISSING
from psdb_base.errors import MongoError
from psdb_base.former_behavior import Former
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.core import values_of
from psdb_query.context import Collation
from psdb_query.describe import text_of
from psdb_query.expressions.core import compile_expression
from psdb_query.expressions.variables import compile_constant
from psdb_query.numeric import as_int32, bson_integer
from psdb_query.windows.bounds import parse_error
from psdb_query.windows.core import Compute, Partition, WindowContext, WindowFunction


def _rank(_column: list[Any], partition: Partition) -> Iterator[Any]:
    rank, last = 0, None
    for position, key in enumerate(partition.sort_keys, 1):
        if key != last:
            rank, last = position, key
        yield bson_integer(rank)


def _dense_rank(_column: list[Any], partition: Partition) -> Iterator[Any]:
    rank, last = 0, None
    for key in partition.sort_keys:
        if key != last:
            rank, last = rank + 1, key
        yield bson_integer(rank)


def _number(_column: list[Any], partition: Partition) -> Iterator[Any]:
    for position in range(1, partition.count + 1):
        yield bson_integer(position)


def _by_values(
    compute: Compute, collation: Collation | None, column: list[Any], partition: Partition
) -> Iterator[Any]:
    """Rank as before 8.0: by values, of which null and missing differ, instead of sort keys."""
    values = paced(partition.sort_values)
    keys = [b"" if value is MISSING else order.key(value, collation) for value in values]
    return compute(column, Partition(partition.count, sort_keys=keys))


def _ranking(compute: Compute) -> Callable[[Any, WindowContext], WindowFunction]:
    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        if context.others:
            raise MongoError(5371601, "Rank style window functions take no other arguments")
        if type(argument) is not dict or argument:
            raise MongoError(5371603, f"{context.name} must be specified with '{{}}' as the value")
        if context.sorter is None or len(context.sorter.parts) != 1:
            raise MongoError(
                5371602,
                f"{context.name} must be specified with a top level sortBy expression with exactly "
                "one element",
            )
        if (
            Former.RANKS_BY_VALUE.applies(context.expressions.version)
            and context.sort_path is not None
        ):
            by_values = partial(_by_values, compute, context.expressions.collation)
            return WindowFunction(None, by_values, frozenset(), wants_sort_values=True)
        return WindowFunction(None, compute, frozenset(), wants_sort_keys=True)

    return parse


def _parse_shift(argument: Any, context: WindowContext) -> WindowFunction:
    if "window" in context.others:
        raise parse_error("$shift does not accept a 'window' field")
    context.check_no_others("Window function found an unknown argument: {field}")
    if type(argument) is not dict:
        raise parse_error("Argument to $shift must be an object")
    for name in argument:
        if name not in ("by", "default", "output"):
            raise parse_error("Unknown argument in $shift")
    default = compile_constant(argument.get("default"), context.expressions)
    if not default.is_constant:
        raise parse_error("'$shift:default' expression must yield a constant value.")
    if "output" not in argument:
        raise parse_error("$shift requires an 'output' expression.")
    if "by" not in argument:
        raise parse_error("$shift requires 'by' as an integer value.")
    by = as_int32(argument["by"])
    if by is None:
        raise parse_error(
            f"'$shift:by' field must be an integer, but found  by: {text_of(argument['by'])}"
        )
    if context.sorter is None:
        raise parse_error("'$shift' requires a sortBy")
    operand = compile_expression(argument["output"], context.expressions)
    offset: int = by

    def compute(column: list[Any], partition: Partition) -> Iterator[Any]:
        for position in range(offset, partition.count + offset):
            value = column[position] if 0 <= position < partition.count else MISSING
            yield default.value if value is MISSING else value

    return WindowFunction(values_of(operand), compute, operand.paths, lazy=True)


FUNCTIONS: Final = {
    "$denseRank": _ranking(_dense_rank),
    "$documentNumber": _ranking(_number),
    "$rank": _ranking(_rank),
    "$shift": _parse_shift,
}
