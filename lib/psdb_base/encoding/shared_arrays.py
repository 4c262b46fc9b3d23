"""Encoding of documents that hold the same long arrays, as the results of a join do."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode, with_size
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, paced

_ELEMENTS_MIN: Final = 8
_FIELDS_MAX: Final = 64
_CACHED_BYTES_MAX: Final = 16 * 1024 * 1024
_HEADER_BYTES: Final = len(b"size\x04\0")


class SharedArrays:
    """Encodes each top-level array that several documents of a batch share only once."""

    def __init__(self) -> None:
        self._shared: set[int] = set()
        # An entry refers to its array, so that no other object can have the same id.
        self._cache: dict[int, tuple[list[Any], bytes]] = {}
        self._cached_bytes = 0

    def encoder_for(self, batch: list[Document]) -> Callable[[Document], bytes]:
        """Return a function that is equivalent to `bson_codec.encode` for a batch's documents."""
        if len(batch) < 2 or not _long_arrays(batch[0]) + _long_arrays(batch[-1]):
            return encode
        counts = Counter(key for document in paced(batch, 2) for key in _long_arrays(document))
        self._shared = {key for key, count in counts.items() if count > 1}
        return self._encode if self._shared else encode

    def _encode(self, document: Document) -> bytes:
        if self._shared.isdisjoint(_long_arrays(document)):
            return encode(document)
        parts: list[bytes] = []
        others: Document = {}
        for name, value in document.items():
            if id(value) in self._shared:
                # The encoder validates the name, and then the null becomes the array.
                before, header = encode(others | {name: None}), len(name.encode()) + 3
                parts += before[4:-header], b"\x04", before[1 - header : -1], self._array(value)
                others = {}
            else:
                others[name] = value
        parts.append(encode(others)[4:])
        raw = with_size(b"".join(parts))
        pace(len(raw) // (8 * BYTES_PER_STEP))
        return raw

    def _array(self, array: list[Any]) -> bytes:
        cached = self._cache.get(id(array))
        if cached is None:
            if self._cached_bytes > _CACHED_BYTES_MAX:
                self._cache, self._cached_bytes = {}, 0
            cached = self._cache[id(array)] = array, encode({"": array})[_HEADER_BYTES:-1]
            self._cached_bytes += len(cached[1])
        return cached[1]


def _long_arrays(document: Document) -> list[int]:
    """Return the ids of a document's long top-level arrays."""
    values = document.values() if len(document) <= _FIELDS_MAX else ()
    return [id(value) for value in values if type(value) is list and len(value) >= _ELEMENTS_MIN]
