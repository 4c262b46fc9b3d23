"""Python's garbage collector beside millions of records.

A full collection looks at every container in memory; with a million records that takes a third of
a second. Records and index entries form no cycles, so they are set apart (`gc.freeze`), and the
collector looks at them no more. Only what a collection has just left is set apart: what was
garbage then would stay for ever. Both happen before much has come together, so that no collection
takes long. What is in use then and becomes garbage later goes by its reference counts alone, so
cycles are to be broken where they arise (`psdb_base.errors.without_frames`).

All of this is about the whole process.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_THRESHOLDS: Final = (700, 10, 5)
"""A full collection comes after some 46,000 new containers at the earliest."""
_LEFT_MAX: Final = 20_000
"""What a full collection leaves is looked at again by the next, unless it is more than this."""


def set_apart() -> None:
    """Collect, and have what is left looked at no more."""
    gc.collect()
    gc.freeze()


def collect() -> None:
    """Collect what was not set apart."""
    gc.collect()


def keep_short() -> None:
    """Set apart what full collections leave, from now on and until the process ends."""
    set_apart()
    gc.set_threshold(*_THRESHOLDS)
    gc.callbacks.append(_collected)


def _collected(phase: str, info: dict[str, int]) -> None:
    if phase == "stop" and info["generation"] == 2:
        if len(gc.get_objects(generation=2)) > _LEFT_MAX:
            gc.freeze()


@contextmanager
def building() -> Iterator[None]:
    """Set apart what is built within, without a look at it: it has no cycles."""
    set_apart()
    with paused():
        yield
        gc.freeze()


@contextmanager
def paused() -> Iterator[None]:
    """Let no collection begin by itself, while much is built that is no garbage."""
    collecting = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collecting:
            gc.enable()
