"""Reading of log entries from segment files, and verification of their hash chain."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from io import BytesIO
from typing import Final

from psdb_base.scheduling.pausing import yield_point
from psdb_store.errors import StorageDamagedError
from psdb_store.log.lines import LONG_LINE_BYTES, has_valid_checksum, line_hash
from psdb_store.log.segments import Segment, entry_index, entry_previous
from psdb_world.ports import Disk

READ_THREAD: Final = "journal-read"
"""Reads use their own thread, so that they do not delay log writes."""
_VERIFY_ENTRIES: Final = 10_000
_VERIFY_BLOCK_BYTES: Final = 1024 * 1024


class SegmentReader:
    """Reads log segments while the journal concurrently appends and removes them.

    Args:
        segments: The journal's live list of segments, oldest first.
        block_bytes: The size of each read.
    """

    def __init__(
        self, disk: Disk, directory: str, segments: list[Segment], block_bytes: int
    ) -> None:
        self._disk = disk
        self._directory = directory
        self._segments = segments
        self._block_bytes = block_bytes

    async def read(
        self, after: int, up_to: int, durable: int, bytes_max: float = math.inf
    ) -> list[bytes]:
        """Return the entry lines with indexes in (after, up_to].

        The result ends early with the line that reaches `bytes_max`. It may also end after entry
        `durable`, because the following bytes can change from padding to entries between two reads.
        """
        lines: list[bytes] = []
        while after < up_to and bytes_max > 0:
            segment = self._segment_of(after + 1)
            found = await self._read_segment(segment, after, up_to, durable, bytes_max=bytes_max)
            if not found:
                break
            lines += found
            after += len(found)
            bytes_max -= sum(map(len, found))
        return lines

    async def verify_chain(self, end: int) -> None:
        """Verify all entries up to `end`; see `Journal.verify_chain`."""
        before = self._segments[0].before
        after, link = before.index, before.hash
        while after < end:
            upto = min(end, after + _VERIFY_ENTRIES)
            segment = self._segment_of(after + 1)
            lines = await self._read_segment(segment, after, upto, end, _VERIFY_BLOCK_BYTES)
            path = f"{self._directory}/{segment.name}"
            if not lines:
                raise StorageDamagedError(path, 0, f"entry {after + 1} is missing")
            for line in lines:
                after += 1
                if entry_previous(line) != link:
                    raise StorageDamagedError(
                        path, 0, f"entry {after} does not continue the chain of hashes"
                    )
                if len(line) <= LONG_LINE_BYTES:
                    link = line_hash(line)
                else:
                    link = await self._disk.submit(READ_THREAD, partial(line_hash, line))
                await yield_point(1)

    def _segment_of(self, index: int) -> Segment:
        for segment in reversed(self._segments):
            if segment.before.index < index:
                return segment
        raise AssertionError(f"entry {index} is older than the log")

    async def _read_segment(
        self,
        segment: Segment,
        after: int,
        up_to: int,
        durable: int,
        block_bytes: int = 0,
        bytes_max: float = math.inf,
    ) -> list[bytes]:
        path = f"{self._directory}/{segment.name}"
        offset = segment.offset_before(after + 1)
        start, rest = offset, BytesIO()  # the unfinished line
        lines: list[bytes] = []
        while offset < segment.size:
            size = max(block_bytes or self._block_bytes, min(rest.tell(), LONG_LINE_BYTES))
            block = await self._disk.submit(READ_THREAD, self._reader(path, offset, size))
            *pieces, unfinished = block.split(b"\n")
            if pieces:
                rest.write(pieces[0])
                pieces[0], rest = rest.getvalue(), BytesIO()
            rest.write(unfinished)
            for line in pieces:
                if not (
                    has_valid_checksum(line)
                    if len(line) <= LONG_LINE_BYTES
                    else await self._disk.submit(READ_THREAD, partial(has_valid_checksum, line))
                ):
                    if after + len(lines) >= durable:
                        return lines
                    raise StorageDamagedError(path, 0, f"damage at byte {start}")
                index = entry_index(line)
                if index:
                    segment.mark(index, start)
                    if after < index <= up_to:
                        lines.append(line)
                        bytes_max -= len(line)
                    if index == up_to or bytes_max <= 0:
                        return lines  # the following bytes may still be being written
                start += len(line) + 1
            offset += len(block)
            if not block:
                break
        return lines

    def _reader(self, path: str, offset: int, size: int) -> Callable[[], bytes]:
        def work() -> bytes:
            file = self._disk.open(path)
            try:
                return file.read_at(offset, size)
            finally:
                file.close()

        return work
