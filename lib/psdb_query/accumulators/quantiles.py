"""`$percentile` and `$median`.

MongoDB's `approximate` method uses a t-digest, which is exact for small inputs. PSDB keeps every
value (eight bytes each) and always returns the exact discrete percentile: the value at rank
ceil(n·p) among n sorted values. The result is therefore one of the inputs, as a double.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Sequence
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_query.accumulators.core import Accumulator, State, StateColumn, values_of
from psdb_query.context import CompileContext
from psdb_query.describe import text_of, value_text
from psdb_query.expressions.core import compile_expression
from psdb_query.expressions.variables import compile_constant
from psdb_query.numeric import is_number, to_double


def discrete_percentile(ordered: Sequence[float], p: float) -> float:
    """Return the value at rank ceil(n·p) of a sorted, non-empty sequence."""
    rank = max(0, math.ceil(len(ordered) * p) - 1)
    return ordered[min(rank, len(ordered) - 1)]


def percentiles(values: Sequence[float], fractions: Sequence[float]) -> list[float | None]:
    """Return the percentile for each fraction, or nulls if there are no values."""
    if not values:
        return [None] * len(fractions)
    ordered = sorted(values)
    return [discrete_percentile(ordered, p) for p in fractions]


class Quantiles(State):
    """The state of `$percentile` and `$median`: every number seen so far, except NaN."""

    __slots__ = ("_fractions", "_single", "_values")

    def __init__(self, fractions: Sequence[float], *, single: bool) -> None:
        self._fractions = fractions
        self._single = single
        self._values = array("d")

    def add(self, value: Any) -> None:
        if is_number(value) and not math.isnan(number := to_double(value)):
            self._values.append(number)

    def finish(self) -> Any:
        found = percentiles(self._values, self._fractions)
        return found[0] if self._single else found

    def partial(self) -> Any:
        return self._values.tobytes()

    def merge(self, partial: Any) -> None:
        self._values.frombytes(bytes(partial))

    @property
    def size_bytes(self) -> int:
        return 8 * len(self._values)


def check_method(name: str, spec: dict[str, Any]) -> None:
    """Accept `approximate` only, as MongoDB does."""
    method = spec["method"]
    if type(method) is not str:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{name}.method' is the wrong type, expected type 'string'",
        )
    if method != "approximate":
        raise MongoError(
            Code.BAD_VALUE, "Currently only 'approximate' can be used as percentile 'method'."
        )


def parse_quantiles(name: str, argument: Any, ctx: CompileContext) -> tuple[Any, Sequence[float]]:
    """Return the uncompiled `input` and the requested percentiles as fractions."""
    fields = ("input", "p", "method") if name == "$percentile" else ("input", "method")
    if type(argument) is not dict:
        code = 7429703 if name == "$percentile" else 7436100
        raise MongoError(
            code, f"specification must be an object; found {name} :{text_of(argument)}"
        )
    for field in argument:
        if field not in fields:
            raise MongoError(40415, f"BSON field '{name}.{field}' is an unknown field.")
    for field in fields:
        if field not in argument:
            raise MongoError(40414, f"BSON field '{name}.{field}' is missing but a required field")
    check_method(name, argument)
    fractions = _parse_p(argument["p"], ctx) if name == "$percentile" else [0.5]
    return argument["input"], fractions


def _parse_p(spec: Any, ctx: CompileContext) -> list[float]:
    expr = compile_constant(spec, ctx)
    if not expr.is_constant:
        raise MongoError(
            7750300,
            "The $percentile 'p' field must be an array of constant values, but found value: "
            f"{value_text(spec)}.",
        )
    message = "The $percentile 'p' field must be an array of numbers from [0.0, 1.0], but found: "
    values = expr.value
    if type(values) is not list or not values:
        raise MongoError(7750301, message + value_text(values))
    for value in values:
        if not is_number(value):
            raise MongoError(7750302, message + value_text(value))
        if not 0 <= to_double(value) <= 1:
            raise MongoError(7750303, message + value_text(value))
    return [to_double(value) for value in values]


def _quantiles(name: str) -> Callable[[Any, CompileContext], Accumulator]:
    def compile_quantiles(argument: Any, ctx: CompileContext) -> Accumulator:
        spec, fractions = parse_quantiles(name, argument, ctx)
        operand = compile_expression(spec, ctx)
        values = values_of(operand)

        def new(_group: Any = None) -> State:
            return Quantiles(fractions, single=name == "$median")

        return Accumulator(name, argument, lambda _env: StateColumn(new, values), (operand,))

    return compile_quantiles


ACCUMULATORS: Final = {"$median": _quantiles("$median"), "$percentile": _quantiles("$percentile")}
