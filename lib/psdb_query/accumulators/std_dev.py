"""`$stdDevPop` and `$stdDevSamp`, by Welford's method. Non-numeric values are ignored."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from bson.int64 import Int64

from psdb_query.accumulators.core import Accumulator, State, StateColumn, values_of
from psdb_query.context import CompileContext
from psdb_query.expressions.core import compile_expression
from psdb_query.numeric import is_number, to_double


class Deviation(State):
    """The count, the mean and the sum of squared differences from the mean.

    `ddof` (delta degrees of freedom) is 0 for a population and 1 for a sample.
    """

    __slots__ = ("_count", "_ddof", "_mean", "_squares")

    def __init__(self, ddof: int) -> None:
        self._ddof = ddof
        self._count = 0
        self._mean = 0.0
        self._squares = 0.0

    def add(self, value: Any) -> None:
        if not is_number(value):
            return
        number = to_double(value)
        self._count += 1
        difference = number - self._mean
        self._mean += difference / self._count
        self._squares += difference * (number - self._mean)

    def finish(self) -> Any:
        """Return the standard deviation, or null if there are too few numbers."""
        count = self._count - self._ddof
        if count <= 0:
            return None
        return math.sqrt(self._squares / count) if self._squares >= 0 else math.nan

    def partial(self) -> Any:
        return [self._squares, self._mean, Int64(self._count)]

    def merge(self, partial: Any) -> None:
        squares, mean, count = partial
        if not count:
            return
        if not self._count:
            self._squares, self._mean, self._count = squares, mean, int(count)
            return
        total = self._count + int(count)
        difference = mean - self._mean
        self._squares += squares + difference * difference * (count * self._count / total)
        self._mean = (self._count * self._mean + count * mean) / total
        self._count = total


def _deviation(name: str, ddof: int) -> Callable[[Any, CompileContext], Accumulator]:
    def compile_deviation(argument: Any, ctx: CompileContext) -> Accumulator:
        operand = compile_expression(argument, ctx)
        values = values_of(operand)
        return Accumulator(
            name,
            argument,
            lambda _env: StateColumn(lambda _group: Deviation(ddof), values),
            (operand,),
        )

    return compile_deviation


ACCUMULATORS: Final = {
    "$stdDevPop": _deviation("$stdDevPop", 0),
    "$stdDevSamp": _deviation("$stdDevSamp", 1),
}
