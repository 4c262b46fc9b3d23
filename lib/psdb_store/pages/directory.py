"""The record directory: maps each record id to the entry of its last line in a data file.

`files.line_reader` defines the entries. 0 means that the record has no line.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator, Sequence
from itertools import compress, islice
from typing import Final

from psdb_store.files.derived import DerivedFileError
from psdb_store.pages.store import Page, PageStore

PAGE_RECORDS: Final = 1024
_PAGE_OVERHEAD_BYTES: Final = 256

type DirectoryRebuilder = Callable[[DerivedFileError], Iterator[tuple[list[int], list[int]]]]
"""Yields the record ids and the entries of the file's lines, after the given error."""


def packed(numbers: Sequence[int], code: str = "q") -> array[int]:
    """Return an array of 64-bit integers, in a third of the time that its constructor takes."""
    return array(code, struct.Struct(f"{len(numbers)}{code}").pack(*numbers))


def _unpack(data: bytes) -> tuple[array[int], int]:
    return array("Q", data), len(data) + _PAGE_OVERHEAD_BYTES


def _empty() -> tuple[array[int], int]:
    return _unpack(bytes(8 * PAGE_RECORDS))


def _are_consecutive(rids: Sequence[int]) -> bool:
    span = range(rids[0], rids[-1] + 1)
    return len(span) == len(rids) and (rids == span or rids == list(span))


class Directory:
    """Maps record ids to 64-bit entries. Without a store, all pages stay in memory.

    Attributes:
        pages: By record id divided by `PAGE_RECORDS`.
        source: Recomputes the entries if a page is damaged.
    """

    def __init__(
        self, store: PageStore | None = None, pages: dict[int, Page] | None = None
    ) -> None:
        self.store = store
        self.pages = pages or {}
        self.source: DirectoryRebuilder | None = None
        self._numbers = sorted(self.pages)

    def page_out(self, store: PageStore) -> None:
        """Move the pages into a store."""
        self.store = store
        for number, page in self.pages.items():
            self.pages[number] = store.new_page(*_unpack(page.content.tobytes()))

    def _entries(self, number: int) -> array[int]:
        entries: array[int]
        if self.store is None:
            entries = self.pages[number].content
            return entries  # type: ignore[no-any-return]
        try:
            entries = self.store.content(self.pages[number], _unpack)
        except DerivedFileError as error:
            if self.source is None:
                raise
            self._rebuild(self.store, self.source(error), number)
            entries = self.pages[number].content
        return entries  # type: ignore[no-any-return]

    def _entries_or_zeros(self, number: int) -> array[int]:
        return self._entries(number) if number in self.pages else _empty()[0]

    def _rebuild(
        self, store: PageStore, batches: Iterator[tuple[list[int], list[int]]], needed: int
    ) -> None:
        """Recompute all damaged pages in one pass, leaving page `needed` in memory."""
        damaged = [n for n, page in self.pages.items() if n != needed and page.is_damaged]
        rebuilt = {number: _empty() for number in (*damaged, needed)}
        for rids, entries in batches:
            for rid, entry in zip(rids, entries, strict=True):
                if (page := rebuilt.get(rid // PAGE_RECORDS)) is not None:
                    page[0][rid % PAGE_RECORDS] = entry
        for number, page in rebuilt.items():
            store.discard(self.pages[number])
            self.pages[number] = store.new_page(*page)

    def repair(self) -> None:
        """Rebuild the damaged pages, if there are any. This reads all pages."""
        for number in self._numbers:
            if self.store is not None and self.pages[number].is_damaged:
                self.store.discard(self.pages[number])
                self._entries(number)

    def _writable(self, number: int) -> array[int]:
        store, pages = self.store, self.pages
        if number not in pages:
            empty, charge = _empty()
            pages[number] = Page(content=empty) if store is None else store.new_page(empty, charge)
            insort(self._numbers, number)
        elif store is not None:
            self._entries(number)
            pages[number] = store.writable(pages[number])
        entries: array[int] = pages[number].content
        return entries

    def get(self, rid: int) -> int:
        number, slot = divmod(rid, PAGE_RECORDS)
        return self._entries(number)[slot] if number in self.pages else 0

    def get_all(self, rids: Sequence[int]) -> list[int]:
        found: list[int] = []
        if len(rids) > 1 and _are_consecutive(rids):
            while (left := len(rids) - len(found)) > 0:  # consecutive ids, a page at a time
                number, slot = divmod(rids[len(found)], PAGE_RECORDS)
                found += self._entries_or_zeros(number)[slot : slot + left]
            return found
        first = end = 0
        entries = array("Q")
        for rid in rids:
            if not first <= rid < end:
                number = rid // PAGE_RECORDS
                first, end = number * PAGE_RECORDS, (number + 1) * PAGE_RECORDS
                entries = self._entries_or_zeros(number)
            found.append(entries[rid - first])
        return found

    def put(self, rid: int, entry: int) -> None:
        number, slot = divmod(rid, PAGE_RECORDS)
        if entry or number in self.pages:
            self._writable(number)[slot] = entry

    def put_all(self, rids: list[int], entries: list[int]) -> None:
        """Store a batch of entries. Consecutive ids are copied a page at a time."""
        if not rids or not _are_consecutive(rids):
            first, end, page = 0, 0, array("Q")
            for rid, entry in zip(rids, entries, strict=True):
                if not first <= rid < end:
                    if (number := rid // PAGE_RECORDS) not in self.pages and not entry:
                        continue
                    first, end = number * PAGE_RECORDS, (number + 1) * PAGE_RECORDS
                    page = self._writable(number)
                page[rid - first] = entry
            return
        at = 0
        while at < len(rids):
            number, start = divmod(rids[at], PAGE_RECORDS)
            part = packed(entries[at : at + PAGE_RECORDS - start], "Q")
            self._writable(number)[start : start + len(part)] = part
            at += len(part)

    def rids(self, after: int | None, limit: int, *, reverse: bool = False) -> list[int]:
        """Return up to `limit` ids of records that have an entry, resuming after the id `after`."""
        numbers, found = self._numbers, list[int]()
        if reverse:
            end = len(numbers) if after is None else bisect_right(numbers, after // PAGE_RECORDS)
            places = range(end - 1, -1, -1)
        else:
            start = 0 if after is None else bisect_left(numbers, after // PAGE_RECORDS)
            places = range(start, len(numbers))
        for place in places:
            first = numbers[place] * PAGE_RECORDS
            entries, rids = self._entries(numbers[place]), range(first, first + PAGE_RECORDS)
            if reverse:
                part = slice(None if after is None else max(0, after - first))
                live = compress(rids[part][::-1], entries[part][::-1])
            else:
                part = slice(0 if after is None else max(0, after + 1 - first), None)
                live = compress(rids[part], entries[part])
            found += islice(live, limit - len(found))
            if len(found) == limit:
                break
        return found
