"""The prepared parts of the statements on one collection.

Parts are immutable, so any number of requests can use them at once. The owner discards the whole
cache when its collection's definition changes.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Any, Final

PARTS_MAX: Final = 512
SOURCE_BYTES_MAX: Final = 512 * 1024
"""The limit on the BSON from which a collection's prepared parts were compiled."""
_RECENT_MAX: Final = 64


class PreparedParts:
    """A cache that evicts the least recently used part."""

    __slots__ = ("_bytes", "_prepared", "_recent")

    def __init__(self) -> None:
        self._prepared: OrderedDict[Hashable, tuple[Any, int]] = OrderedDict()
        self._recent: set[int] = set()
        self._bytes = 0

    def get(self, key: Hashable, default: Any = None) -> Any:
        """Return a prepared part. The first element of its key names its kind."""
        found = self._prepared.get(key)
        if found is None:
            return default
        self._prepared.move_to_end(key)
        return found[0]

    def put(self, key: Hashable, part: Any, source_bytes: int = 0) -> None:
        prepared = self._prepared
        self._bytes += source_bytes - prepared.pop(key, (None, 0))[1]
        prepared[key] = part, source_bytes
        while len(prepared) > PARTS_MAX or self._bytes > SOURCE_BYTES_MAX:
            self._bytes -= prepared.popitem(last=False)[1][1]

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
        self._prepared.clear()
        self._bytes = 0
