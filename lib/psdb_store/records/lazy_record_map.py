"""The records of a large collection after a start: each is made when it is first asked for.

A start has to read every `_id`. To make an object for every line as well would take a fifth of its
time, and memory for documents that nobody may ever read.

Invariant: a page's records are all in `made`, or none of them is; every access makes its page.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, MutableMapping
from typing import Final

from psdb_store.records.record import Record, cold_records
from psdb_store.records.record_cache import CachedFile

_PAGE_BITS: Final = 8


class LazyRecordMap(MutableMapping[int, Record]):
    """Records by number, standing in for a dictionary until all are made.

    Attributes:
        made: Those that are.

    """

    def __init__(self, rids: list[int], at: int, home: CachedFile) -> None:
        """Begin with ascending numbers, whose lines are in a home's file, all of one time."""
        self.made: dict[int, Record] = {}
        self._at, self._home = at, home
        self._pages: dict[int, list[int]] = {}
        start = 0
        while start < len(rids):
            page = rids[start] >> _PAGE_BITS
            end = bisect_left(rids, page + 1 << _PAGE_BITS, start)
            self._pages[page], start = rids[start:end], end

    @property
    def is_whole(self) -> bool:
        """Whether `made` has all, now and from now on."""
        return not self._pages

    def _with(self, rid: int) -> dict[int, Record]:
        rids = self._pages.pop(rid >> _PAGE_BITS, None)
        if rids is not None:
            self.made.update(zip(rids, cold_records(rids, self._at, self._home), strict=True))
        return self.made

    def __getitem__(self, rid: int) -> Record:
        return self._with(rid)[rid]

    def __setitem__(self, rid: int, record: Record) -> None:
        self._with(rid)[rid] = record

    def __delitem__(self, rid: int) -> None:
        del self._with(rid)[rid]

    def __iter__(self) -> Iterator[int]:
        for page in list(self._pages):
            self._with(page << _PAGE_BITS)
        return iter(self.made)

    def __len__(self) -> int:
        return len(self.made) + sum(map(len, self._pages.values()))
