"""The fields that scans read, decoded, of collections too large to be kept decoded as a whole.

To decode a document takes ten times as long as to filter it. A scan of more than the cache of
decoded documents holds would find none of them there, and push out those of all other readers. So
it keeps only the fields that it needs, for as long as scans go on, within a bound for the process.
Records never change: an excerpt is never out of date, it only stops being asked for.

To find each record by its number, and its document by the record, takes longer than the filter as
well. So scans keep both as lists, a *block* of numbers at a time, until one of them is written.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import ClassVar, Final, NamedTuple
from weakref import WeakSet

from psdb_base.bson_codec import encode
from psdb_base.values import Document
from psdb_store.records.record import Record

BLOCK_BITS: Final = 8
_EXCERPT_BYTES: Final = 200
_DECODED_FACTOR: Final = 8
_FORGOTTEN_AT_ONCE: Final = 10_000


class Block(NamedTuple):
    """The records of neighbouring numbers, their documents, and the paths that these have."""

    records: list[Record]
    documents: list[Document]
    paths: frozenset[str]


class Excerpts:
    """Those of one collection; all have the same top-level fields, where the document has them."""

    bytes_max: ClassVar[int] = 0
    _all: ClassVar[WeakSet[Excerpts]] = WeakSet()

    def __init__(self) -> None:
        self._names: frozenset[str] = frozenset()
        self._kept: dict[Record, Document] = {}
        self._bytes = 0
        self.blocks: dict[int, Block] = {}
        self._used = True
        self._all.add(self)

    def of(self, records: list[Record], paths: Iterable[str]) -> list[Document]:
        """Return for each record a document with at least these paths of it."""
        self._used = True
        names = self._names.union([path.partition(".")[0] for path in paths])
        if names != self._names:
            self._names, self._kept, self._bytes = names, {}, 0
            self.blocks = {}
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
        each = _EXCERPT_BYTES + _DECODED_FACTOR * len(encode(kept[missing[0]]))
        self._bytes += each * len(missing) + sum([len(record.raw) for record in missing])
        return list(map(kept.__getitem__, records))

    def _is_full(self) -> bool:
        return sum(one._bytes for one in self._all) >= self.bytes_max  # noqa: SLF001

    def block(self, number: int, paths: frozenset[str]) -> Block | None:
        """Return a block that is kept, if its documents have these paths."""
        self._used = True
        found = self.blocks.get(number)
        return found if found is not None and paths <= found.paths else None

    def keep(self, number: int, block: Block) -> None:
        """Keep a block while there is room."""
        if not self._is_full():
            self.blocks[number] = block

    def written(self, rid: int) -> None:
        """Forget the block of a record that has come, gone or changed."""
        self.blocks.pop(rid >> BLOCK_BITS, None)

    async def tidy(self, documents: int) -> None:
        """Forget all when no scan came since the last call, or most are of versions long gone."""
        used, self._used = self._used, False
        if used and len(self._kept) <= 2 * documents:
            return
        kept = self._kept
        self._names, self._kept, self._bytes = frozenset(), {}, 0
        self.blocks = {}
        while len(kept) > _FORGOTTEN_AT_ONCE:
            for _ in range(_FORGOTTEN_AT_ONCE):
                kept.popitem()
            await asyncio.sleep(0)
