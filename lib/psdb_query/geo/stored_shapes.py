"""A process-wide cache of what was parsed from stored shapes, by their BSON.

Parsing and validating a polygon costs many times as much as testing a point against it, and
every query meets the same polygons again. This module imports no geometry, because a member counts
the cache toward its memory from the start.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Any, Final

from psdb_world.collector import release_later

_PARSED_RATIO: Final = 20
"""With its edges and their index, a vertex takes this many times the memory of its BSON."""
_BYTES_MAX: Final = 128 * 1024 * 1024
_IDLE_SECONDS: Final = 60


class ShapeCache:
    """Evicts in the order of insertion, so that a script's thread may read it meanwhile."""

    def __init__(self) -> None:
        self.used_bytes = 0
        self._bytes_max = _BYTES_MAX // 16  # until an engine is open
        self._shapes: OrderedDict[bytes, Any] = OrderedDict()
        self._idle_since: float | None = None

    def get(self, source: bytes) -> Any:
        self._idle_since = None
        return self._shapes.get(source)

    def put(self, source: bytes, shape: Any) -> None:
        if source not in self._shapes:
            self._shapes[source] = shape
            self.used_bytes += len(source) * _PARSED_RATIO
            self.resize(self._bytes_max)

    def resize(self, bytes_max: int) -> None:
        self._bytes_max = min(bytes_max, _BYTES_MAX)
        while self.used_bytes > self._bytes_max and self._shapes:
            self.used_bytes -= len(self._shapes.popitem(last=False)[0]) * _PARSED_RATIO

    def release_if_idle(self, now: float) -> None:
        """Return the memory to the other caches if no shape has been needed for a while."""
        if self._idle_since is None:
            self._idle_since = now
        elif now - self._idle_since >= _IDLE_SECONDS:
            release_later(list(self._shapes.values()))
            self._shapes.clear()
            self.used_bytes = 0


SHAPE_CACHE: Final = ShapeCache()
