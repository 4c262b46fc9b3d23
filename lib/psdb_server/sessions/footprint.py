"""An estimate of the memory that a suspended query keeps alive.

That state is spread over the variables of generators and the fields of many kinds of stage. The
estimate follows references instead of asking each stage, so it also covers a new stage. It samples
large containers, and stops at objects that belong to the server, such as collections and records.
"""

from __future__ import annotations

import sys
from asyncio import Task
from collections import Counter, deque
from functools import cache
from itertools import islice
from types import AsyncGeneratorType, CellType, GeneratorType
from typing import Any, Final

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
_SAMPLE: Final = 8
_WHOLE: Final = 32
"""A container of up to this length may be a structure, whose items differ too much for a sample."""
_OBJECTS_MAX: Final = 10_000


def footprint(*roots: object) -> int:
    """Return the approximate number of bytes that the roots refer to."""
    level = {id(part): (part, 1.0) for root in roots for part in _fields(root)}
    seen: set[int] = set()
    total = 0.0
    while level and len(seen) < _OBJECTS_MAX:
        seen.update(level)
        following: dict[int, tuple[Any, float]] = {}
        referrers: Counter[int] = Counter()
        for value, copies in level.values():
            total += sys.getsizeof(value) * copies
            parts, share = _parts(value)
            for part in parts:
                if (key := id(part)) not in seen:
                    # What most items of a sample share exists only once.
                    referrers[key] += 1
                    is_shared = referrers[key] > _SAMPLE // 2
                    following[key] = part, 1.0 if is_shared else copies * share
        level = following
    return int(total)


def _parts(value: Any) -> tuple[list[Any], float]:
    """Return the references to follow from an object, and the number for which each stands."""
    kind: type = type(value)
    if isinstance(value, _CONTAINERS):
        return _sample(value)
    if _is_query_state(kind):
        return _fields(value), 1
    if kind is Task:  # a router's read-ahead
        return [part for part in _fields(value) if type(part) is bytes], 1
    return [value.base] if kind.__name__ == "ndarray" else [], 1


def _fields(value: object) -> list[Any]:
    return [value] if isinstance(value, _CONTAINERS) else referents(value)


@cache
def _is_query_state(kind: type) -> bool:
    return kind in _FRAMES or kind.__module__.startswith(_QUERY_MODULES)


def _sample(container: Any) -> tuple[list[Any], float]:
    count = len(container)
    if count <= _WHOLE:
        return list(container.values() if isinstance(container, dict) else container), 1
    if isinstance(container, list | tuple):
        items = [container[at * count // _SAMPLE] for at in range(_SAMPLE)]
    elif isinstance(container, dict):
        items = [part for pair in islice(container.items(), _SAMPLE) for part in pair]
    else:
        items = list(islice(container, _SAMPLE))
    return items, count / _SAMPLE
