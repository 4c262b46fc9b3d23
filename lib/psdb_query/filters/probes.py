"""Rejecting an unequal object or array at its first difference, instead of encoding its whole key.

A probe is a copy of an operand whose leaves compare by BSON's rules. Python's own comparison of
containers then does the rest, except that it ignores the order of fields. So a probe only rejects.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import repeat
from operator import eq
from typing import Any, Final

from psdb_query.context import CompileContext
from psdb_query.filters.predicates import comparison
from psdb_query.filters.traverse import Test

_VALUES_MAX: Final = 256


class _Leaf:  # noqa: PLW1641 -- it is never hashed
    def __init__(self, test: Test) -> None:
        self._test = test

    def __eq__(self, value: object) -> bool:
        return self._test(value)


def _probe(value: Any, ctx: CompileContext, budget: Iterator[int]) -> Any:
    next(budget)
    if value.__class__ is dict:
        return {name: _probe(inner, ctx, budget) for name, inner in value.items()}
    if value.__class__ is list:
        return [_probe(inner, ctx, budget) for inner in value]
    return _Leaf(comparison("$eq", value, ctx.collation))


def probed(is_equal: Test, operands: Sequence[Any], ctx: CompileContext) -> Test:
    """Speed up the test for equality with some operands, if they are a few small containers."""
    if not all(type(one) in (dict, list) for one in operands[:_VALUES_MAX]):
        return is_equal
    budget = iter(range(_VALUES_MAX))
    try:
        probes = [_probe(operand, ctx, budget) for operand in operands]
    except StopIteration:
        return is_equal
    # Each probe compares at least one value, whereas a key encodes those of one container.
    values = next(budget, _VALUES_MAX)
    if not (0 < len(probes) ** 2 <= values and ctx.uses("probeContainers")):
        return is_equal
    return lambda value: any(map(eq, probes, repeat(value))) and is_equal(value)
