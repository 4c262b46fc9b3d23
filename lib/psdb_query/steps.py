"""Interruptible loops over arrays, and limits on their steps and their memory.

The caller installs a callback in `CHECK`, a context variable that is separate for each connection's
task. It aborts an evaluation by raising an exception: at a deadline, when the operation is killed,
or after too many steps. See `psdb_base.scheduling.pausing`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHECK, CHUNK, TooLongError, hold, pace, paced

LONG_ARRAY: Final = 100_000
WEIGHT_MAX: Final = 12_500_000
"""The memory limit of one loop, in 8-byte words. It approximates MongoDB's 100 MB."""
WORD_BYTES: Final = 40
"""The memory that one such word takes as a Python value in a list."""


@contextmanager
def limited(max_steps: int) -> Iterator[None]:
    """Raise TooLongError if the block's interruptible loops take more than `max_steps` steps."""
    outer_check, taken = CHECK.get(), [0]

    def check(steps: int) -> None:
        taken[0] += steps
        if taken[0] > max_steps:
            raise TooLongError
        if outer_check is not None:
            outer_check(steps)

    token = CHECK.set(check)
    try:
        yield
    finally:
        CHECK.reset(token)


def counted(array: list[Any]) -> Iterable[Any]:
    """Iterate over an array, counting one step per element."""
    if len(array) <= CHUNK:
        pace(len(array), may_stop=True)
        return array
    hold(len(array) * WORD_BYTES)
    return _count_in_chunks(array)


def counted_if_long(array: list[Any]) -> Iterable[Any]:
    """Iterate over an array, counting steps only if it is very long.

    This is for cheap per-element work, which needs no interruption on arrays of ordinary length.
    """
    return paced(array) if len(array) <= LONG_ARRAY else _count_in_chunks(array)


def _count_in_chunks(array: list[Any]) -> Iterator[Any]:
    for start in range(0, len(array), CHUNK):
        pace(CHUNK, may_stop=True)
        yield from array[start : start + CHUNK]


def weight(value: Any) -> int:
    """Estimate a value's size in 8-byte words, extrapolating from its first elements."""
    kind = value.__class__
    if kind is list:
        return 1 + len(value) * weight(value[0]) if value else 1
    if kind is dict:
        return 2 + len(value) * weight(next(iter(value.values()))) if value else 2
    return 1 + len(value) // 8 if kind is str or kind is bytes else 1


def check_weight(words: int, operator: str) -> None:
    """Hold a loop's result. Raises ExceededMemoryLimit (146) beyond `WEIGHT_MAX` words."""
    hold(words * WORD_BYTES)
    if words > WEIGHT_MAX:
        raise MongoError(
            Code.EXCEEDED_MEMORY_LIMIT,
            f"{operator} would use too much memory ({words * 8} bytes) and cannot spill to disk. "
            f"Memory limit: {WEIGHT_MAX * 8} bytes",
        )
