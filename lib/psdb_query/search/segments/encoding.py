"""The conversion of segments to a header and pages, for storage in a file."""

from __future__ import annotations

from typing import Any, Final

from msgspec import msgpack

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.segments.paged import PagedArray, PageSource
from psdb_query.search.segments.segment import Segment, SegmentView

FORMAT: Final = 2
"""Increase this with any change to the fields of a segment or to the meaning of their values."""


class EncodedSegment:
    """A segment that is ready to be written.

    Attributes:
        header: The structure of the segment, with page numbers in place of its arrays.
    """

    def __init__(self, segment: Segment) -> None:
        self.pages: list[bytes] = []
        self._first_pages: list[tuple[PagedArray, int]] = []
        self.header = msgpack.encode(segment, enc_hook=self._add)

    def _add(self, array: PagedArray) -> tuple[str, int, int, int, int]:
        pace(5)
        first = len(self.pages)
        self._first_pages.append((array, first))
        self.pages += map(
            array.source, range(array.first_page, array.first_page + array.page_count)
        )
        return array.dtype.str, array.length, array.width, array.page_rows, first

    def page_out(self, source: PageSource) -> None:
        """Make the segment read its pages from where they were written, and release its own."""
        for array, first in self._first_pages:
            array.source, array.first_page = source, first


def decode_segment(header: bytes, source: PageSource) -> Segment:
    def array(_: type, fields: Any) -> PagedArray:
        pace(5)
        dtype, length, width, page_rows, first = fields
        return PagedArray(np.dtype(dtype), (length, width), page_rows, source, first)

    return msgpack.decode(header, type=Segment, dec_hook=array)


def encode_live(view: SegmentView) -> bytes:
    return np.packbits(view.live()).tobytes()


def decode_live(segment: Segment, bits: bytes) -> SegmentView:
    live = np.unpackbits(np.frombuffer(bits, np.uint8), count=len(segment.keys))
    return SegmentView(segment, live.view(bool))
