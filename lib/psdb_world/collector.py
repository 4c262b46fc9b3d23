"""Tuning of Python's cyclic garbage collector for processes that hold millions of records.

A full collection visits every container, which takes a third of a second with a million records.
Records and index entries form no cycles, so they are frozen (`gc.freeze`) and never visited again.
Objects are frozen only right after a collection, because frozen cyclic garbage is never freed. Both
steps run before many objects accumulate, so that no pause is long.

A frozen object can be freed only by reference counting, so code must break the cycles it creates
(see `psdb_base.errors.without_traceback`). All settings here affect the whole process.
"""

from __future__ import annotations

import gc
import sys
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context
from itertools import accumulate, compress, count
from typing import Any, Final

_THRESHOLDS: Final = (5000, 1, 1)
"""These allow at most one full collection per 30,000 or so new containers.

The first exceeds the containers of a typical batch of documents, which are thus freed unvisited.
"""
_TOOL_THRESHOLD: Final = 200_000
"""Exceeds the containers that a tool's imports create, whose collection would take 30 ms."""
RELEASE_OBJECTS: Final = 8192
"""The number of references that are dropped in one slice."""
_LEAVES: Final = frozenset({bool, bytes, float, int, str, type(None)})
"""Common types whose objects refer to no others."""
_SURVIVORS_MAX: Final = 10_000
"""The survivors of a full collection are frozen if there are more than this many."""
_FEW: Final = 64
_WHOLE_SLICES: Final = 32
"""A container of up to this many slices is opened at once, which is cheaper than emptying it."""
_HUGE_BYTES: Final = 4 * 1024 * 1024
"""Containers of this total size take long to visit or free, however few they are."""
_TURNS: Final = count()
_TURNS_PER_YOUNG_CHECK: Final = 4
_TURNS_PER_HUGE_CHECK: Final = 80


def gc_freeze() -> None:
    """Run a full collection and freeze the survivors."""
    gc.collect()
    gc.freeze()


def collect() -> None:
    """Run a full collection of the objects that are not frozen."""
    gc.collect()


def keep_pauses_short() -> None:
    """Keep pauses short for the rest of the process by freezing full collections' survivors."""
    gc_freeze()
    gc.set_threshold(*_THRESHOLDS)
    gc.callbacks.append(_on_collection)


def collect_rarely() -> None:
    """Let a tool's imports and its batches of rows pass without collections, which free nothing."""
    gc.set_threshold(_TOOL_THRESHOLD)


def after_turn() -> None:
    """Do in small parts the work that long work would otherwise leave for one collection.

    Filling a container with strings or numbers triggers no collection, so the next one would visit
    all the huge containers of a long request at once.
    """
    turn = next(_TURNS)
    if turn % _TURNS_PER_HUGE_CHECK == 0 and _are_huge(gc.get_objects()):
        gc_freeze()
    elif turn % _TURNS_PER_YOUNG_CHECK == 0:
        collect_young()


def collect_young() -> None:
    """Run a collection if there are many new containers that have not triggered one.

    Python counts them net of the freed ones. While a cache replaces old documents with new ones,
    that count stays at zero, and hundreds of thousands would wait for the next collection.
    """
    if len(gc.get_objects(generation=0)) > 2 * _THRESHOLDS[0]:
        gc.collect()


def _on_collection(phase: str, info: dict[str, int]) -> None:
    if phase == "stop" and info["generation"] == 2:
        survivors = gc.get_objects(generation=2)
        if len(survivors) > _SURVIVORS_MAX or _are_huge(survivors):
            gc.freeze()


def _are_huge(objects: Iterable[Any]) -> bool:
    return sum(map(sys.getsizeof, objects)) > _HUGE_BYTES


def referents(value: object) -> list[object]:
    """Return the objects that a value refers to, including the variables of a generator."""
    return gc.get_referents(value)


def release_later(objects: list[Any]) -> None:
    """Empty a list in the background, in slices."""
    # Startup imports this module first, to pause the collector for the others.
    from psdb_base.scheduling.pausing import in_background

    if objects:
        with suppress(RuntimeError):  # an abandoned coroutine is closed without an event loop
            in_background(lambda: _release_slice(objects), Context())


def _release_slice(objects: list[Any]) -> bool:
    """Drop some references, replacing each object that this frees with the objects it refers to.

    A huge container is emptied gradually. An object that is still in use elsewhere is unaffected.
    """
    budget = RELEASE_OBJECTS
    while objects and budget > 0:
        batch = objects[-budget:]
        del objects[-budget:]
        budget -= len(batch)
        if _LEAVES.issuperset(map(type, batch)):
            continue
        batch = [object(), *dict(zip(map(id, batch), batch, strict=True)).values()]
        counts = list(map(sys.getrefcount, batch))  # the first shows the count of an unused object
        batch = list(compress(batch, map(counts[0].__eq__, counts)))
        # A long batch is mostly strings and numbers, which need not be measured.
        if _are_huge(batch if len(batch) < _FEW else filter(gc.is_tracked, batch)):
            fitting = bisect_left(list(accumulate(map(sys.getsizeof, batch))), _HUGE_BYTES) + 1
            objects += batch[fitting:]
            *batch, last = batch[:fitting]
            if type(last) in (dict, list, set) and len(last) > _WHOLE_SLICES * RELEASE_OBJECTS:
                pop = last.popitem if type(last) is dict else last.pop
                objects += (last, *[pop() for _ in range(RELEASE_OBJECTS)])
            else:
                batch.append(last)
            budget = 0
        objects += gc.get_referents(*batch)
    return bool(objects)


@contextmanager
def freezing() -> Iterator[None]:
    """Freeze the objects created in the block without visiting them. They must have no cycles."""
    gc_freeze()
    with paused():
        yield
        gc.freeze()


@contextmanager
def permanent() -> Iterator[None]:
    """Freeze all objects at the end of the block, without a collection. This is for startup.

    Imported code is never garbage, and scanning it would take a seventh of the startup time.
    """
    with paused():
        yield
        gc.freeze()


@contextmanager
def paused() -> Iterator[None]:
    """Disable automatic collections while many long-lived objects are created."""
    collecting = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collecting:
            gc.enable()
