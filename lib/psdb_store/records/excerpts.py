"""The fields that scans read, decoded, of collections too large to be kept decoded as a whole.

To decode a document takes ten times as long as to filter it. A scan of more than the cache of
decoded documents holds would find none of them there, and push out those of all other readers. So
it keeps only the fields that it needs, for as long as scans go on, within a bound for the process.
Records never change: an excerpt is never out of date, it only stops being asked for.

The same bound holds for the `blocks` that filters go over, of smaller collections too.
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

_EXCERPT_BYTES: Final = 200
_FORGOTTEN_AT_ONCE: Final = 10_000


class Excerpts:
    """Those of one collection; all have the same top-level fields, where the document has them."""

    bytes_max: ClassVar[int] = 0
    _all: ClassVar[WeakSet[Excerpts]] = WeakSet()

    def __init__(self) -> None:
        self._names: frozenset[str] = frozenset()
        self._kept: dict[Record, Document] = {}
        self._bytes = 0
        self._blocks: dict[int, Block] = {}
        self._block_bytes = 0
        self._paths: frozenset[str] = frozenset()
        self._used = True
        self._all.add(self)

    def of(self, records: list[Record], paths: Iterable[str]) -> list[Document]:
        """Return for each record a document with at least these paths of it."""
        self._used = True
        names = self._names.union([path.partition(".")[0] for path in paths])
        if names != self._names:
            self._names, self._kept, self._bytes = names, {}, 0
        kept = self._kept
        try:
            return list(map(kept.__getitem__, records))
        except KeyError:
            missing = [record for record in records if record not in kept]
        if self._is_full():
            return [kept.get(record) or record.peek() for record in records]
        shared = {name: name for name in names}  # the decoder makes each name anew
        for record in missing:
            kept[record] = {
                shared[name]: value for name, value in record.peek().items() if name in shared
            }
        each = _EXCERPT_BYTES + DECODED_FACTOR * len(encode(kept[missing[0]]))
        self._bytes += each * len(missing) + sum([len(record.raw) for record in missing])
        return list(map(kept.__getitem__, records))

    def _is_full(self) -> bool:
        kept = sum(one._bytes + one._block_bytes for one in self._all)  # noqa: SLF001
        return kept >= self.bytes_max

    def block(self, number: int) -> Block | None:
        """Return a block that is kept, up to date."""
        self._used = True
        found = self._blocks.get(number)
        if found is None:
            return None
        before, is_of_use = found.size_bytes, False
        try:
            is_of_use = found.catch_up()
        finally:
            self._block_bytes += found.size_bytes - before
            if not is_of_use:
                self.written(number << BLOCK_BITS)
        return found if is_of_use else None

    def fill(
        self, number: int, block: Block, documents: list[Document], paths: frozenset[str]
    ) -> None:
        """Give a block the columns of some paths, and keep it while there is room."""
        if not paths <= self._paths and self._is_full():  # those of earlier filters give way
            self._blocks, self._block_bytes, self._paths = {}, 0, frozenset()
        self._paths |= paths
        self.written(number << BLOCK_BITS)
        block.add_columns(documents, paths)
        if not self._is_full():
            self._blocks[number] = block
            self._block_bytes += block.size_bytes

    def replaced(self, record: Record) -> None:
        """Note a record's new version."""
        block = self._blocks.get(record.rid >> BLOCK_BITS)
        if block is not None and not block.replace(record):
            self.written(record.rid)

    def written(self, rid: int) -> None:
        """Forget the block of a record that has come or gone."""
        block = self._blocks.pop(rid >> BLOCK_BITS, None)
        if block is not None:
            self._block_bytes -= block.size_bytes

    async def tidy(self, documents: int) -> None:
        """Forget all when no scan came since the last call, or most are of versions long gone."""
        used, self._used = self._used, False
        if used and len(self._kept) <= 2 * documents:
            return
        kept = self._kept
        self._names, self._kept, self._bytes = frozenset(), {}, 0
        self._blocks, self._block_bytes, self._paths = {}, 0, frozenset()
        while len(kept) > _FORGOTTEN_AT_ONCE:
            for _ in range(_FORGOTTEN_AT_ONCE):
                kept.popitem()
            await asyncio.sleep(0)
