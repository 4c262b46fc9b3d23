"""An estimate of the memory that a suspended query keeps alive.

That state is spread over the variables of generators and the fields of many kinds of stage. The
estimate follows references instead of asking each stage, so it also covers a new stage. It samples
large containers, and stops at objects that belong to the server, such as collections and records.

The largest item of a sample stands only for itself. It may be one huge document among thousands of
tiny ones, or the first to refer to an object that all of them share.
"""

from __future__ import annotations

import sys
from asyncio import Task
from collections import deque
from functools import cache
from itertools import islice
from types import AsyncGeneratorType, CellType, GeneratorType
from typing import Any, Final

from msgspec import Struct

from psdb_world.collector import referents

_QUERY_MODULES: Final = (
    "psdb_query.accumulators",
    "psdb_query.columnar",
    "psdb_query.sorting",
    "psdb_query.stages",
    "psdb_query.windows",
    "psdb_router.change_streams",
    "psdb_router.pipelines",
    "psdb_router.reads",
    "psdb_shardsvr.change_streams.events",
    "psdb_shardsvr.pipelines.spilled_sort",
    "psdb_shardsvr.planning.execution",
    "psdb_shardsvr.planning.stages",
    "psdb_store.log.entry",
)
_CONTAINERS: Final = (list, tuple, dict, set, deque)
_FRAMES: Final[tuple[type, ...]] = (AsyncGeneratorType, GeneratorType, CellType, type(iter([])))
_SAMPLE: Final = 32
"""A container of up to this length may be a structure, whose items differ too much for a sample."""
_NESTED_SAMPLE: Final = 8
"""The size of a sample within an item of another sample."""
_STRIDE_MAX: Final = 256
"""A container without random access is sampled at most this far apart."""
_OBJECTS_MAX: Final = 10_000


class _Visit(Struct):
    """An object in the tree of first references.

    Attributes:
        is_sampled: Whether it is an item of a sample, or belongs to one.
        omitted: If its parts are a sample, the number of omitted items for each but the largest.
        parts_bytes, largest_bytes: The sum and the maximum of the estimates for its parts.
    """

    value: Any
    parent: _Visit | None = None
    is_sampled: bool = False
    omitted: float = 0
    parts_bytes: float = 0
    largest_bytes: float = 0

    @property
    def size_bytes(self) -> float:
        others = self.omitted * (self.parts_bytes - self.largest_bytes)
        return sys.getsizeof(self.value) + self.parts_bytes + others


def footprint(*roots: object) -> int:
    """Return the approximate number of bytes that the roots refer to."""
    top = _Visit(None)
    seen = {id(part): _Visit(part, top) for root in roots for part in _fields(root)}
    visits = list(seen.values())
    for visit in islice(visits, _OBJECTS_MAX):  # breadth first, because the list grows
        parts, visit.omitted = _parts(visit.value, _NESTED_SAMPLE if visit.is_sampled else _SAMPLE)
        for part in parts:
            if (key := id(part)) not in seen:
                seen[key] = _Visit(part, visit, visit.is_sampled or visit.omitted > 0)
                visits.append(seen[key])
    for visit in reversed(visits):
        assert visit.parent is not None
        visit.parent.parts_bytes += (size := visit.size_bytes)
        visit.parent.largest_bytes = max(visit.parent.largest_bytes, size)
    return int(top.parts_bytes)


def _parts(value: Any, sample_size: int) -> tuple[list[Any], float]:
    """Return the references to follow from an object, and its `_Visit.omitted`."""
    kind: type = type(value)
    if isinstance(value, _CONTAINERS):
        return _sample(value, sample_size)
    if _is_query_state(kind):
        return _fields(value), 0
    if kind is Task:  # a router's read-ahead
        return [part for part in _fields(value) if type(part) is bytes], 0
    return [value.base] if kind.__name__ == "ndarray" else [], 0


def _fields(value: object) -> list[Any]:
    return [value] if isinstance(value, _CONTAINERS) else referents(value)


@cache
def _is_query_state(kind: type) -> bool:
    return kind in _FRAMES or kind.__module__.startswith(_QUERY_MODULES)


def _sample(container: Any, size: int) -> tuple[list[Any], float]:
    count = len(container)
    if count <= _SAMPLE:
        return list(container.values() if isinstance(container, dict) else container), 0
    if isinstance(container, list | tuple):
        items = [container[at * count // size] for at in range(size)]
    else:
        stride = min(count // size, _STRIDE_MAX)
        source = container.items() if isinstance(container, dict) else container
        items = list(islice(source, 0, size * stride, stride))
    return items, (count - size) / (size - 1)
