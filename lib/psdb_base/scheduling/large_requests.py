"""Slicing of a cost of a large request that no loop of ours contains: deallocation.

Dropping the last reference to a compiled filter with a million conditions frees ten million objects
in one step. The dispatcher therefore takes over such objects, and dismantles them after the reply.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Final, TypeVar

T = TypeVar("T")

_RETAINED_MAX: Final = 64
_RETAINED: Final[ContextVar[list[Any] | None]] = ContextVar("RETAINED", default=None)


async def as_large_request(work: Coroutine[Any, Any, T], release: Callable[[list[Any]], None]) -> T:
    """Await the handler of a large request, and then pass what it has retained to `release`."""
    outer, values = _RETAINED.get(), list[Any]()
    _RETAINED.set(values)
    try:
        return await work
    finally:
        _RETAINED.set(outer)
        release(values)


def retain(value: T) -> T:
    """Return a value. In a large request, keep it until the end, to release it in slices."""
    values = _RETAINED.get()
    # The command's own operands are compiled first. Later ones may be compiled for each document.
    if values is not None and len(values) < _RETAINED_MAX:
        values.append(value)
    return value


def is_large_request() -> bool:
    return _RETAINED.get() is not None


def retained() -> list[Any] | None:
    """Return what a large request has retained so far, for an owner that outlives the request."""
    values = _RETAINED.get()
    return values and list(values)


def take_retained() -> list[Any]:
    """Return what a large request has retained so far, and keep it no longer."""
    values = _RETAINED.get() or []
    taken, values[:] = list(values), []
    return taken
