"""A process-wide cache of what was parsed from stored shapes, by their BSON.

Parsing and validating a polygon costs a hundred times as much as testing a point against it, and
every query meets the same polygons again. This module imports no geometry, because a member counts
the cache toward its memory from the start.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Any, Final

_PARSED_RATIO: Final = 20
"""With its edges and their index, a vertex takes this many times the memory of its BSON."""
_BYTES_MAX: Final = 128 * 1024 * 1024


class ShapeCache:
    """Evicts in the order of insertion, so that a script's thread may read it meanwhile."""

    def __init__(self) -> None:
        self.used_bytes = 0
        self._bytes_max = _BYTES_MAX // 16  # until an engine is open
        self._shapes: OrderedDict[bytes, Any] = OrderedDict()
        self.get = self._shapes.get

    def put(self, source: bytes, shape: Any) -> None:
        if source not in self._shapes:
            self._shapes[source] = shape
            self.used_bytes += len(source) * _PARSED_RATIO
            self.resize(self._bytes_max)

    def resize(self, bytes_max: int) -> None:
        self._bytes_max = min(bytes_max, _BYTES_MAX)
        while self.used_bytes > self._bytes_max and self._shapes:
            self.used_bytes -= len(self._shapes.popitem(last=False)[0]) * _PARSED_RATIO


SHAPE_CACHE: Final = ShapeCache()
