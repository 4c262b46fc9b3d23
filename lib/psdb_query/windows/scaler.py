"""`$minMaxScaler`, which normalizes a value between the minimum and maximum of its window."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query import numeric
from psdb_query.accumulators.core import values_of
from psdb_query.describe import type_name
from psdb_query.expressions.core import compile_expression
from psdb_query.expressions.variables import compile_constant
from psdb_query.stages.specs import check_object, wrong_type
from psdb_query.windows.bounds import parse_error
from psdb_query.windows.core import Partition, WindowContext, WindowFunction
from psdb_query.windows.sliding import ExtremeWindow, slide

_PATH: Final = "root.$minMaxScaler"


def _scale(argument: Document, context: WindowContext) -> tuple[Any, Any]:
    """Parse the output range: the values to which the minimum and the maximum are mapped."""
    if ("min" in argument) != ("max" in argument):
        raise parse_error(
            "Only one of 'min' and 'max' were specified as an argument to $minMaxScaler. Neither "
            "or both must be specified"
        )
    ends = []
    for name, default in (("min", 0), ("max", 1)):
        end = compile_constant(argument.get(name, default), context.expressions)
        if not end.is_constant or not numeric.is_number(end.value):
            raise parse_error(f"'{name}' argument to $minMaxScaler must be a constant number")
        ends.append(end.value)
    low, high = ends
    if order.key(high) <= order.key(low):
        raise parse_error(
            "the 'max' must be strictly greater than 'min', as arguments to $minMaxScaler"
        )
    return low, high


def _scaled(low: Any, high: Any, value: Any, minimum: Any, maximum: Any) -> Any:
    span = numeric.subtract(maximum, minimum)
    if order.key(span) == order.key(0):
        return low
    share = numeric.divide(numeric.subtract(value, minimum), span)
    return numeric.add(numeric.multiply(share, numeric.subtract(high, low)), low)


def _parse(argument: Any, context: WindowContext) -> WindowFunction:
    if type(argument) is not dict:
        raise wrong_type(_PATH, argument, ("object",))
    check_object(_PATH, argument, {"input": (), "max": (), "min": ()}, ("input",))
    bounds = context.bounds()
    for bound, sign in ((bounds.lower, 1), (bounds.upper, -1)):
        if numeric.is_number(bound) and sign * numeric.to_double(bound) > 0:
            raise parse_error("The window of $minMaxScaler must include the current document")
    scaled = partial(_scaled, *_scale(argument, context))
    operand = compile_expression(argument["input"], context.expressions)

    def compute(column: list[Any], partition: Partition) -> Iterator[Any]:
        for value in column:
            if not numeric.is_number(value):
                raise MongoError(
                    10487001,
                    "'input' argument to $minMaxScaler must evaluate to a numeric type, got: "
                    f"{type_name(value)}",
                )
        minimum, maximum = (
            slide(column, partition.windows(bounds), partial(ExtremeWindow, sign, None))
            for sign in (1, -1)
        )
        return map(scaled, column, minimum, maximum)

    return WindowFunction(
        values_of(operand), compute, operand.paths, wants_sort_values=bounds.by_range
    )


FUNCTIONS: Final = {"$minMaxScaler": _parse}
