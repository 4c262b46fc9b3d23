"""Attributes of shapes that are computed on first use."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class lazy[T]:  # noqa: N801 -- a decorator
    """Like `functools.cached_property`, whose frame would keep a long computation from pausing."""

    def __init__(self, compute: Callable[[Any], T]) -> None:
        self._compute = compute

    def __get__(self, instance: Any, owner: type | None = None) -> T:
        value = instance.__dict__[self._compute.__name__] = self._compute(instance)
        return value
