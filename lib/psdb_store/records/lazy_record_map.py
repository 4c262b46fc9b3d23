"""A lazy record table for large collections: `Record` objects are created on first access.

Startup must read every `_id`. Also creating an object per line would take a fifth of its time, and
memory for documents that may never be read.

Invariant: either all or none of a page's records are in `loaded`. Any access creates the whole
page.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, MutableMapping
from typing import Final

from psdb_store.records.record import Record, evicted_records
from psdb_store.records.record_cache import CachedFile

_PAGE_BITS: Final = 8


class LazyRecordMap(MutableMapping[int, Record]):
    """Maps record ids to records, replacing a dictionary until all records are created.

    Attributes:
        loaded: The records created so far.
    """

    def __init__(self, rids: list[int], at: int, cached_file: CachedFile) -> None:
        """Initialize from the sorted ids of a file's records, which all have timestamp `at`."""
        self.loaded: dict[int, Record] = {}
        self._at, self._cached_file = at, cached_file
        self._pages: dict[int, list[int]] = {}
        start = 0
        while start < len(rids):
            page = rids[start] >> _PAGE_BITS
            end = bisect_left(rids, page + 1 << _PAGE_BITS, start)
            self._pages[page], start = rids[start:end], end

    @property
    def is_complete(self) -> bool:
        """Whether `loaded` holds every record. Once true, this stays true."""
        return not self._pages

    def _load_page(self, rid: int) -> dict[int, Record]:
        rids = self._pages.pop(rid >> _PAGE_BITS, None)
        if rids is not None:
            self.loaded.update(
                zip(rids, evicted_records(rids, self._at, self._cached_file), strict=True)
            )
        return self.loaded

    def __getitem__(self, rid: int) -> Record:
        return self._load_page(rid)[rid]

    def __setitem__(self, rid: int, record: Record) -> None:
        self._load_page(rid)[rid] = record

    def __delitem__(self, rid: int) -> None:
        del self._load_page(rid)[rid]

    def __iter__(self) -> Iterator[int]:
        for page in list(self._pages):
            self._load_page(page << _PAGE_BITS)
        return iter(self.loaded)

    def __len__(self) -> int:
        return len(self.loaded) + sum(map(len, self._pages.values()))
