"""The tables of a repair. They move to temporary files when they grow, unless the disk is full."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableMapping
from contextlib import suppress
from typing import Final, NoReturn

from psdb_store.files.derived import DerivedFileError
from psdb_store.indexes.btree import BTree
from psdb_store.pages.directory import PAGE_RECORDS, Directory
from psdb_store.pages.page_files import PageFile
from psdb_store.pages.store import PageCache, PageStore
from psdb_store.pages.tree import PagedTree
from psdb_world.ports import Disk

_PAGES_BYTES: Final = 96 * 1024 * 1024
_BUFFER_BYTES: Final = 8 * 1024 * 1024
_SIZE_BITS: Final = 25
"""An entry holds a document's size in these bits, and its offset in the others."""


class Scratch:
    """An append-only store of documents, and pages for tables, shared by all collections."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self.pages = PageStore(PageCache(_PAGES_BYTES), self._new_file)
        self._file: PageFile | None = None
        self._written, self._buffer, self._can_write = 0, bytearray(), True

    def _new_file(self) -> PageFile:
        return PageFile(self._disk.open_temporary(), "a temporary file")

    def append(self, raw: bytes) -> int:
        """Store a document, and return the entry with which to read it."""
        if self._can_write and len(self._buffer) >= _BUFFER_BYTES:
            self._can_write = False
            with suppress(OSError):
                self._file = self._file or self._new_file()
                self._file.handle.write(bytes(self._buffer))
                self._written += len(self._buffer)
                self._buffer, self._can_write = bytearray(), True
        offset = self._written + len(self._buffer)
        self._buffer += raw
        return offset << _SIZE_BITS | len(raw)

    def read(self, entry: int) -> bytes:
        offset, size = divmod(entry, 1 << _SIZE_BITS)
        if self._file is not None and offset < self._written:
            return self._file.handle.read_at(offset, size)
        return bytes(self._buffer[offset - self._written : offset - self._written + size])

    def new_set(self) -> PagedTree:
        return PagedTree(self.pages, _reraise, BTree([]))


def _reraise(error: DerivedFileError) -> NoReturn:
    raise error


class ScratchRecords(MutableMapping[int, bytes]):
    """The BSON documents of one collection by record id, in ascending order of ids."""

    def __init__(self, scratch: Scratch) -> None:
        self._scratch, self._directory, self._count = scratch, Directory(scratch.pages), 0

    def __getitem__(self, rid: int) -> bytes:
        if not (entry := self._directory.get(rid)):
            raise KeyError(rid)
        return self._scratch.read(entry)

    def __setitem__(self, rid: int, raw: bytes) -> None:
        self._count += not self._directory.get(rid)
        self._directory.put(rid, self._scratch.append(raw))

    def __delitem__(self, rid: int) -> None:
        if not self._directory.get(rid):
            raise KeyError(rid)
        self._count -= 1
        self._directory.put(rid, 0)

    def rids(self, *, reverse: bool = False) -> Iterable[int]:
        """Yield the record ids. The current record may be deleted meanwhile."""
        after = None
        while rids := self._directory.rids(after, PAGE_RECORDS, reverse=reverse):
            yield from rids
            after = rids[-1]

    def recency(self, rid: int) -> int:
        """Return a number that is greater for a record that was stored later."""
        return self._directory.get(rid)

    @property
    def last_rid(self) -> int:
        return next(iter(self.rids(reverse=True)), 0)

    def __iter__(self) -> Iterator[int]:
        return iter(self.rids())

    def __len__(self) -> int:
        return self._count
