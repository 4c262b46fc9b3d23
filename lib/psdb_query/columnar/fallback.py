"""The protocol by which vectorized code hands a batch back to the row implementation."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.errors import MongoError, is_interruption
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import TooLongError, pace
from psdb_query import steps

_LOOP_STEPS_MAX: Final = 100_000
"""The budget for row code that loops over arrays within one batch, which is not given a thread."""
_KERNEL_STEPS: Final = 80
_ROWS_PER_STEP: Final = 64


class UnsupportedError(Exception):
    """A batch has types, sizes or values that a kernel does not handle. No client sees it."""


def require(condition: object) -> None:
    """Raise UnsupportedError unless a kernel's precondition holds."""
    if not condition:
        raise UnsupportedError


def count_kernel(rows: int) -> None:
    """Count one condition or expression, so that a query with thousands of them pauses."""
    pace(_KERNEL_STEPS + rows // _ROWS_PER_STEP)


def attempt[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
    """Run vectorized work that has no side effects. None means that row code must redo it.

    A query error also yields None. Vectorized code may evaluate operands that row code skips, so
    only row code determines whether the error is real, and which document causes it.
    """
    try:
        with np.errstate(all="ignore"), steps.limited(_LOOP_STEPS_MAX):
            return work(*args, **kwargs)
    except UnsupportedError, TooLongError, RecursionError:
        return None
    except MongoError as error:
        if not is_interruption(error):
            return None
        raise
