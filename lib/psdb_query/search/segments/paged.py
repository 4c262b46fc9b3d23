"""Immutable arrays that are divided into pages, which need not be in memory."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array, narrowed

type PageSource = Callable[[int], bytes]
"""Returns a page by its number. It may raise UnreadableIndexError."""

PAGE_BYTES: Final = 64 * 1024


class PagedArray:
    """An array of numbers, or a matrix if `width` is not 0.

    Attributes:
        page_rows: The number of rows in every page but the last.
        source: Provides the pages. The server replaces it once they are in a file.
        first_page: The number that `source` has for the first page.
    """

    __slots__ = ("_row_bytes", "dtype", "first_page", "length", "page_rows", "source", "width")

    def __init__(
        self,
        dtype: np.dtype[Any],
        shape: tuple[int, int],
        page_rows: int,
        source: PageSource,
        first_page: int = 0,
    ) -> None:
        self.dtype = dtype
        self.length, self.width = shape
        self.page_rows = page_rows
        self.source = source
        self.first_page = first_page
        self._row_bytes = dtype.itemsize * (self.width or 1)

    def __len__(self) -> int:
        return self.length

    @property
    def size_bytes(self) -> int:
        return self.length * self._row_bytes

    @property
    def page_count(self) -> int:
        return -(-self.length // self.page_rows)

    def read_bytes(self, start: int, stop: int) -> bytes:
        """Return some consecutive rows. Only a whole page is not copied."""
        if start >= stop:
            return b""
        rows, size = self.page_rows, self._row_bytes
        first, last = start // rows, (stop - 1) // rows
        low, high = (start - first * rows) * size, (stop - last * rows) * size
        if first == last:
            return self.source(self.first_page + first)[low:high]
        pages = [self.source(self.first_page + number) for number in range(first, last + 1)]
        pages[0], pages[-1] = pages[0][low:], pages[-1][:high]
        return b"".join(pages)

    def read(self, start: int = 0, stop: int | None = None) -> Array:
        """Return some consecutive rows, by default all, as a read-only array."""
        data = self.read_bytes(start, self.length if stop is None else stop)
        values = np.frombuffer(data, self.dtype)
        return values.reshape(-1, self.width) if self.width else values


def paged(values: Array, page_bytes: int | None = None) -> PagedArray:
    """Copy an array into pages in memory."""
    width = values.shape[1] if values.ndim > 1 else 0
    rows = max(1, (page_bytes or PAGE_BYTES) // (values.itemsize * (width or 1)))
    pages = [values[start : start + rows].tobytes() for start in range(0, len(values), rows)]
    return PagedArray(values.dtype, (len(values), width), rows, pages.__getitem__)


def packed(numbers: Array) -> PagedArray:
    """Copy non-negative integers into pages, in the smallest type that holds them."""
    return paged(narrowed(numbers))
