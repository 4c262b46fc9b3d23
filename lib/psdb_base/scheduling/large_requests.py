"""Slicing of a cost of a large request that no loop of ours contains: deallocation.

Dropping the last reference to a compiled filter with a million conditions frees ten million objects
in one step. The dispatcher therefore takes over such objects, and dismantles them after the reply.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Final

_OPERAND_VALUES_MAX: Final = 4096
"""An operand of this size is examined well within a slice."""
_RETAINED_MAX: Final = 64
_RETAINED: Final[ContextVar[list[Any] | None]] = ContextVar("RETAINED", default=None)


async def as_large_request[T](
    work: Coroutine[Any, Any, T], release: Callable[[list[Any]], None]
) -> T:
    """Await the handler of a large request, and then pass what it has retained to `release`."""
    outer, values = _RETAINED.get(), list[Any]()
    _RETAINED.set(values)
    try:
        return await work
    finally:
        _RETAINED.set(outer)
        release(values)


def retain[T](value: T) -> T:
    """Return a value. In a large request, keep it until the end, to release it in slices."""
    values = _RETAINED.get()
    # The command's own operands are compiled first. Later ones may be compiled for each document.
    if values is not None and len(values) < _RETAINED_MAX:
        values.append(value)
    return value


def is_large_request() -> bool:
    return _RETAINED.get() is not None


def is_large_operand(operand: Any) -> bool:
    """Return whether a filter, an update or a pipeline is what makes its request large.

    A batch of small statements is a large request too, but each of them is as cheap as any other.
    """
    return is_large_request() and not has_at_most(_OPERAND_VALUES_MAX, operand)


def has_at_most(count: int, container: Any) -> bool:
    """Return whether nested objects and arrays have few values, in time linear in `count`."""
    level = [container] if type(container) in (dict, list) else []
    while level:
        if (count := count - sum(map(len, level))) < 0:
            return False
        level = [
            value
            for each in level
            for value in (each.values() if type(each) is dict else each)
            if type(value) in (dict, list)
        ]
    return True


def retained() -> list[Any] | None:
    """Return what a large request has retained so far, for an owner that outlives the request."""
    values = _RETAINED.get()
    return values and list(values)


def take_retained() -> list[Any]:
    """Return what a large request has retained so far, and keep it no longer."""
    values = _RETAINED.get() or []
    taken, values[:] = list(values), []
    return taken
