"""A cache of the decoded fields that collection scans read.

Decoding a document takes ten times as long as filtering it. A scan of a collection larger than the
decoded-document cache would never hit that cache, and would evict the documents of all other
readers. Such scans cache only the fields that they need, for as long as scans continue, within a
process-wide limit. Record versions are immutable, so an entry never becomes stale, only unused.

The same limit covers the columnar `blocks`, which are also used for small collections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import ClassVar, Final
from weakref import WeakSet

from psdb_base.bson_codec import encode
from psdb_base.values import Document
from psdb_store.records.blocks import BLOCK_BITS, DECODED_FACTOR, Block
from psdb_store.records.record import Record

_ENTRY_OVERHEAD_BYTES: Final = 200
_EVICTION_BATCH: Final = 10_000


class ScanCache:
    """The cache of one collection. All cached documents are projected to the same fields."""

    bytes_max: ClassVar[int] = 0
    _all: ClassVar[WeakSet[ScanCache]] = WeakSet()

    def __init__(self) -> None:
        self._names: frozenset[str] = frozenset()
        self._documents: dict[Record, Document] = {}
        self._bytes = 0
        self._blocks: dict[int, Block] = {}
        self._block_bytes = 0
        self._paths: frozenset[str] = frozenset()
        self._used = True
        self._all.add(self)

    def documents(self, records: list[Record], paths: Iterable[str]) -> list[Document]:
        """Return, for each record, a document that contains at least these paths."""
        self._used = True
        names = self._names.union([path.partition(".")[0] for path in paths])
        if names != self._names:
            self._names, self._documents, self._bytes = names, {}, 0
        kept = self._documents
        try:
            return list(map(kept.__getitem__, records))
        except KeyError:
            missing = [record for record in records if record not in kept]
        if self._is_full():
            return [kept.get(record) or record.peek() for record in records]
        interned = {name: name for name in names}  # intern names: the decoder copies each
        for record in missing:
            kept[record] = {
                interned[name]: value for name, value in record.peek().items() if name in interned
            }
        entry_bytes = _ENTRY_OVERHEAD_BYTES + DECODED_FACTOR * len(encode(kept[missing[0]]))
        self._bytes += entry_bytes * len(missing) + sum([len(record.raw) for record in missing])
        return list(map(kept.__getitem__, records))

    def _is_full(self) -> bool:
        kept = sum(cache._bytes + cache._block_bytes for cache in self._all)  # noqa: SLF001
        return kept >= self.bytes_max

    def block(self, number: int) -> Block | None:
        """Return a cached block, refreshed, or None."""
        self._used = True
        found = self._blocks.get(number)
        if found is None:
            return None
        before, is_valid = found.size_bytes, False
        try:
            is_valid = found.refresh()
        finally:
            self._block_bytes += found.size_bytes - before
            if not is_valid:
                self.invalidate(number << BLOCK_BITS)
        return found if is_valid else None

    def fill(
        self, number: int, block: Block, documents: list[Document], paths: frozenset[str]
    ) -> None:
        """Add the columns for `paths` to a block, and cache it if there is space."""
        if not paths <= self._paths and self._is_full():  # evict earlier filters' columns
            self._blocks, self._block_bytes, self._paths = {}, 0, frozenset()
        self._paths |= paths
        self.invalidate(number << BLOCK_BITS)
        block.add_columns(documents, paths)
        if not self._is_full():
            self._blocks[number] = block
            self._block_bytes += block.size_bytes

    def replaced(self, record: Record) -> None:
        """Store a record's new version in its block."""
        block = self._blocks.get(record.rid >> BLOCK_BITS)
        if block is not None and not block.replace(record):
            self.invalidate(record.rid)

    def invalidate(self, rid: int) -> None:
        """Invalidate the block of a record that was inserted or deleted."""
        block = self._blocks.pop(rid >> BLOCK_BITS, None)
        if block is not None:
            self._block_bytes -= block.size_bytes

    async def tidy(self, documents: int) -> None:
        """Clear the cache if it was unused since the last call or mostly holds old versions."""
        used, self._used = self._used, False
        if used and len(self._documents) <= 2 * documents:
            return
        kept = self._documents
        self._names, self._documents, self._bytes = frozenset(), {}, 0
        self._blocks, self._block_bytes, self._paths = {}, 0, frozenset()
        while len(kept) > _EVICTION_BATCH:
            for _ in range(_EVICTION_BATCH):
                kept.popitem()
            await asyncio.sleep(0)
