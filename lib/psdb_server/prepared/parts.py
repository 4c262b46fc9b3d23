"""The prepared parts of the statements on one collection, and the memory of all such caches.

Parts are immutable, so any number of requests can use them at once. The owner discards the whole
cache when its collection's definition changes.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable
from itertools import count
from operator import attrgetter
from typing import Any, Final
from weakref import WeakValueDictionary

_PART_BYTES: Final = 1500
_COMPILED_RATIO: Final = 40
"""A part takes about `_PART_BYTES`, plus this many times the BSON from which it was compiled."""
_MEMORY_BYTES_MIN: Final = 1024 * 1024
"""Without the statements in use, even a very small budget would save nothing."""
_MEMORY_BYTES_MAX: Final = 256 * 1024 * 1024
"""An application that has more shapes than fit into this does not repeat them."""
_ROUTER_BYTES: Final = 32 * 1024 * 1024
_EVICTED_SHARE: Final = 16
_RECENT_MAX: Final = 64
_SIZE: Final = attrgetter("size_bytes")


class StatementMemory:
    """The statement caches of all collections, as one cache of a `MemoryBudget`.

    The largest evicts first, so a collection with endless shapes does not displace the others.
    """

    def __init__(self, on_growth: Callable[[], None] = lambda: None) -> None:
        self.used_bytes = 0
        self._bytes_max = _ROUTER_BYTES
        self._on_growth = on_growth
        self._caches: WeakValueDictionary[int, PreparedParts] = WeakValueDictionary()
        self._numbers = count()

    def register(self, cache: PreparedParts) -> None:
        self._caches[next(self._numbers)] = cache

    def grow(self, size_bytes: int) -> None:
        self.used_bytes += size_bytes
        self._on_growth()
        self._evict()

    def resize(self, bytes_max: int) -> None:
        self._bytes_max = min(max(bytes_max, _MEMORY_BYTES_MIN), _MEMORY_BYTES_MAX)
        self._evict()

    def _evict(self) -> None:
        if self.used_bytes <= self._bytes_max:
            return
        # Sorting visits every collection, so it is followed by many evictions.
        goal = self._bytes_max - self._bytes_max // _EVICTED_SHARE
        caches = sorted(self._caches.values(), key=_SIZE, reverse=True)
        level = goal // max(1, len(caches))
        for cache in caches:
            while self.used_bytes > goal and cache.size_bytes > level:
                cache.evict_oldest()


_WITHOUT_ENGINE: Final = StatementMemory()
"""For a router, and for collections that are not in a catalog."""


class PreparedParts:
    """A cache that evicts the least recently used part.

    Attributes:
        size_bytes: An estimate of its memory.
    """

    __slots__ = ("__weakref__", "_memory", "_prepared", "_recent", "size_bytes")

    def __init__(self, memory: StatementMemory | None = None) -> None:
        self._prepared: OrderedDict[Hashable, tuple[Any, int]] = OrderedDict()
        self._recent: set[int] = set()
        self.size_bytes = 0
        self._memory = memory or _WITHOUT_ENGINE
        self._memory.register(self)

    def __del__(self) -> None:
        self._memory.used_bytes -= self.size_bytes

    def get(self, key: Hashable, default: Any = None) -> Any:
        """Return a prepared part. The first element of its key names its kind."""
        found = self._prepared.get(key)
        if found is None:
            return default
        self._prepared.move_to_end(key)
        return found[0]

    def put(self, key: Hashable, part: Any, source_bytes: int = 0) -> None:
        size = _PART_BYTES + _COMPILED_RATIO * source_bytes
        replaced = self._prepared.pop(key, (None, 0))[1]
        self._prepared[key] = part, size
        self._account(size - replaced)

    def _account(self, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        if size_bytes > 0:
            self._memory.grow(size_bytes)
        else:
            self._memory.used_bytes += size_bytes

    def evict_oldest(self) -> None:
        self._account(-self._prepared.popitem(last=False)[1][1])

    def is_repeated(self, source: bytes) -> bool:
        """Note a source that contains constants, and return whether it was also sent recently.

        Caching every such source would evict the parts that serve whole shapes.
        """
        digest, recent = hash(source), self._recent
        if digest in recent:
            return True
        if len(recent) >= _RECENT_MAX:
            recent.clear()
        recent.add(digest)
        return False

    def discard_parts(self) -> None:
        self._account(-sum([size for _, size in self._prepared.values()]))
        self._prepared.clear()
