"""Blocks: the documents of a data file as compressed BSON, so that a read converts no JSON.

A data file is divided into spans of equal length. Block n has the lines that begin in span n, as a
map from each line's directory entry (see `line_reader`) to its BSON. The entry therefore locates
both forms of a record. It also has a part of the line's checksum, so a block that was made from
other lines lacks the entry instead of returning another document. A line that was superseded before
its block was written maps to an empty string.

Only whole spans have a block, so blocks never change and their files are append-only:

| File | Content |
|---|---|
| `.blocks` | For each span with a line: an XXH3 checksum, and the map in MessagePack and LZ4 |
| `.offsets` | 0, and then the offset at which each span's block ends, in 8 bytes each |

Blocks are never trusted. After any fault all blocks of the data file count as lost, readers use
its lines, and `upkeep` writes the blocks again.
"""

from __future__ import annotations

import posixpath
import struct
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import islice, pairwise
from typing import TYPE_CHECKING, Final

from msgspec import msgpack
from xxhash import xxh3_64_digest

from psdb_base import libraries
from psdb_store.errors import StorageDamagedError
from psdb_store.files import derived
from psdb_store.files.derived import DerivedFileError
from psdb_store.files.free_space import check_room
from psdb_store.files.line_reader import OFFSET_SHIFT
from psdb_world.ports import Disk

if TYPE_CHECKING:
    from psdb_store.records.record_cache import RecordCache

DIRECTORY: Final = f"{derived.DIRECTORY}/blocks"
_FORMAT: Final = 1
"""The seed of the checksums, so that the blocks of another format count as damaged."""
_SPAN_BITS: Final = 13
"""A lookup decompresses a whole block, whereas a scan has a fixed cost for each."""
_READ_SPANS: Final = 16
_AHEAD_SPANS: Final = 8
_MISSED_SHARE: Final = 32
"""Once lookups have needed this fraction of a file's blocks, they likely need many more.

They then read ahead if the whole file fits in spare memory, because a single block costs three
times as much as one of a run.
"""
_READ_BYTES_MAX: Final = 64 * 1024 * 1024
"""More than consecutive blocks can take. A damaged offset must not exhaust the memory."""
_WRITE_BYTES: Final = 1024 * 1024
_WORD: Final = 8
"""The size of a checksum, and of an offset."""
_FAULTS: Final = (OSError, struct.error, DerivedFileError, StorageDamagedError)
_decode: Final = msgpack.Decoder(dict[int, bytes]).decode


def block_paths(data_path: str) -> tuple[str, str]:
    """Return the paths of the blocks and the offsets of a data file, relative to the dbpath."""
    number = posixpath.basename(data_path).partition(".")[0]
    return f"{DIRECTORY}/{number}.blocks", f"{DIRECTORY}/{number}.offsets"


def stored_sizes(disk: Disk, blocks: str, offsets: str, data_bytes: int) -> tuple[int, int]:
    """Return the lengths of those two files for a part of their data file. Raises OSError."""
    with closing(derived.open_existing(disk, offsets)) as file:
        spans = max(0, min(file.size() // _WORD - 1, data_bytes >> _SPAN_BITS))
        size = int.from_bytes(file.read_at(_WORD * spans, _WORD), "little")
    with closing(derived.open_existing(disk, blocks)) as file:
        return min(size, file.size()), _WORD * (spans + 1)


class BlockFile:
    """The blocks of one data file. Their files are first opened when they are needed.

    Attributes:
        saved_bytes: The data file's length in the manifest. A crash may take back later lines.
        losses: The number of times that the blocks have been given up.
    """

    def __init__(self, cache: RecordCache, data_path: str, saved_bytes: int = 0) -> None:
        self._cache, self.paths = cache, block_paths(data_path)
        self.saved_bytes = saved_bytes
        self._spans_at_startup = saved_bytes >> _SPAN_BITS
        self._spans = self._size = self._misses = self.losses = 0
        self._is_open = not self._spans_at_startup

    @property
    def spans(self) -> int:
        """The number of spans, from the first on, that have their block."""
        if not self._is_open:
            self._open()
        return self._spans

    @property
    def covered_bytes(self) -> int:
        """The lines that begin before this offset are in blocks."""
        return self.spans << _SPAN_BITS

    @property
    def sizes(self) -> tuple[int, int]:
        """The valid lengths of the two files."""
        spans = self.spans
        return self._size, _WORD * (spans + 1) if spans else 0

    @property
    def is_complete(self) -> bool:
        return self.spans >= self.saved_bytes >> _SPAN_BITS

    def _open(self) -> None:
        self._is_open, cache = True, self._cache
        if not cache.disk.exists(cache.full_path(self.paths[1])):
            return
        try:
            spans = max(0, cache.file(self.paths[1]).size() // _WORD - 1)
            (size,) = self._offsets(spans, 1)
            if spans > self._spans_at_startup or size > cache.file(self.paths[0]).size():
                self.lose("the blocks are incomplete, or belong to a longer data file")
                return
            self._spans, self._size = spans, size
            self._blocks(max(0, spans - 1), spans)  # a power failure tears the end
        except _FAULTS as error:
            self.lose(str(error))

    def _offsets(self, first: int, count: int) -> tuple[int, ...]:
        data = self._cache.file(self.paths[1]).read_at(_WORD * first, _WORD * count)
        return struct.unpack(f"<{count}Q", data)

    def _blocks(self, first: int, end: int) -> dict[int, bytes]:
        """Return the merged content of consecutive blocks."""
        offsets, found = self._offsets(first, end - first + 1), dict[int, bytes]()
        base, size = offsets[0], offsets[-1] - offsets[0]
        if not 0 <= size <= min(self._size - base, _READ_BYTES_MAX):
            raise DerivedFileError(self.paths[1], "an offset is damaged")
        data = memoryview(self._cache.file(self.paths[0]).read_at(base, size))
        decompress = libraries.cramjam.lz4.decompress_block
        for start, stop in pairwise(offsets):
            if start != stop:
                at = start - base + _WORD
                if (
                    xxh3_64_digest(block := data[at : stop - base], _FORMAT)
                    != data[at - _WORD : at]
                ):
                    raise DerivedFileError(self.paths[0], f"the block at byte {start} is damaged")
                found |= _decode(decompress(block))
        return found

    def _look_up(self, span: int, wanted: list[int]) -> dict[int, bytes]:
        """Return at least a block. Cache what is read, if that exceeds the `wanted` entries."""
        cache = self._cache
        if wanted[0] in (found := cache.blocks.get(self, {})):
            return found
        first, end = span, span + 1
        self._misses += 1
        if self._misses * _MISSED_SHARE > self._spans and cache.can_keep(self.saved_bytes):
            first -= span % _AHEAD_SPANS
            end = min(first + _AHEAD_SPANS, self._spans)
        if len(found := self._blocks(first, end)) > len(wanted):
            cache.keep_blocks(self, found)
        return found

    def read(self, entries: list[int], start: int, *, caches: bool = True) -> list[bytes]:
        """Return the BSON for sorted entries from `start` on, as far as a few blocks have it.

        The result is empty if the first entry has no block.
        """
        raws, shift, spans = list[bytes](), OFFSET_SHIFT + _SPAN_BITS, self.spans
        left, count = _READ_SPANS, len(entries)
        try:
            while left > 0 and start < count and (first := entries[start] >> shift) < spans:
                end, stop = first, start
                while stop < count and entries[stop] >> shift == end < spans and left:
                    end, left = end + 1, left - 1
                    stop = bisect_left(entries, end << shift, stop + 1)
                wanted, is_lookup = entries[start:stop], caches and end == first + 1
                found = self._look_up(first, wanted) if is_lookup else self._blocks(first, end)
                raws += map(found.__getitem__, wanted)
                start, left = stop, left - (len(raws[-1]) >> _SPAN_BITS)
        except KeyError:
            self.lose("the blocks were made from other lines")
            return []
        except _FAULTS as error:
            self.lose(str(error))
            return []
        return raws

    def read_all(self, entries: list[int]) -> list[bytes]:
        """Return the BSON for sorted entries, with an empty string where no block has it."""
        raws: list[bytes] = []
        while more := self.read(entries, len(raws), caches=False):
            raws += more
        return raws + [b""] * (len(entries) - len(raws))

    def intact(self) -> Iterator[dict[int, bytes]]:
        """Yield the content of each block that has its checksum, for a repair."""
        with suppress(*_FAULTS):
            self._size = self._cache.file(self.paths[0]).size()
            for span in range(self._cache.file(self.paths[1]).size() // _WORD - 1):
                with suppress(*_FAULTS):
                    yield self._blocks(span, span + 1)

    def extend_to(self, spans: int, size: int) -> None:
        """Make the blocks that a writer has appended readable."""
        self._spans, self._size = spans, size

    def lose(self, reason: str) -> None:
        """Give up the blocks because of a fault. This changes no file."""
        self.close()
        self._cache.on_blocks_lost(self.paths[0], reason)

    def close(self) -> None:
        """Stop using the files, so that they can be removed or written from their beginning."""
        if self._spans:
            self._cache.forget_blocks()
        self._is_open, self._spans, self._size = True, 0, 0
        self.losses += 1
        for path in self.paths:
            self._cache.close_file(path)


class BlockWriter:
    """Appends blocks. It must receive every record line from `BlockFile.covered_bytes` on.

    Blocks are optional, so a failed write only makes the writer ignore the remaining lines.

    Args:
        on_failure: Receives the error of that write.
    """

    def __init__(
        self, disk: Disk, dbpath: str, blocks: BlockFile, on_failure: Callable[[OSError], None]
    ) -> None:
        self._disk, self._dbpath, self._on_failure = disk, dbpath, on_failure
        self.blocks, self._span = blocks, blocks.spans
        self._sizes, self._losses = list(blocks.sizes), blocks.losses
        self._content: dict[int, bytes] = {}
        self._buffer = bytearray()
        self._offsets = bytearray(0 if self._span else _WORD)
        self._has_failed = False

    @property
    def is_active(self) -> bool:
        return not self._has_failed and self._losses == self.blocks.losses

    async def add(self, entries: list[int], raws: list[bytes]) -> None:
        """Add the next lines, given by their entries."""
        start, shift, pairs = 0, OFFSET_SHIFT + _SPAN_BITS, zip(entries, raws, strict=True)
        while start < len(entries) and self.is_active:
            self._advance(entries[start] >> shift)
            stop = bisect_left(entries, self._span + 1 << shift, start + 1)
            self._content.update(islice(pairs, stop - start))
            start = stop
            if len(self._buffer) >= _WRITE_BYTES:
                await self._write(0, self._buffer, syncs=False)

    def _advance(self, span: int) -> None:
        """Complete the blocks before a span."""
        if span <= self._span:
            return
        if self._content:
            block = memoryview(libraries.cramjam.lz4.compress_block(msgpack.encode(self._content)))
            self._buffer += xxh3_64_digest(block, _FORMAT)
            self._buffer += block
        end = self._sizes[0] + len(self._buffer)
        self._offsets += end.to_bytes(_WORD, "little") * (span - self._span)
        self._span, self._content = span, {}

    async def finish(self, end: int) -> None:
        """Store the whole spans before an offset, up to which all lines have been added.

        The flushes are not needed for correctness. They spare a rebuild after a power failure.
        """
        self._advance(end >> _SPAN_BITS)
        if self._span > self.blocks.spans:
            await self._write(0, self._buffer, syncs=True)
            await self._write(1, self._offsets, syncs=True)
            if self.is_active:
                self.blocks.extend_to(self._span, self._sizes[0])

    async def _write(self, number: int, buffer: bytearray, *, syncs: bool) -> None:
        if not self.is_active:
            return
        work = partial(self._append, number, bytes(buffer), syncs=syncs)
        try:
            await self._disk.submit(derived.THREAD, work)
        except DerivedFileError as error:
            self.blocks.lose(str(error))
        except OSError as error:
            self._has_failed = True
            self._on_failure(error)
        self._sizes[number] += len(buffer)
        buffer.clear()

    def _append(self, number: int, data: bytes, *, syncs: bool) -> None:
        disk, size = self._disk, self._sizes[number]
        paths = [f"{self._dbpath}/{path}" for path in self.blocks.paths]
        check_room(disk, self._dbpath, len(data))
        disk.make_dirs(f"{self._dbpath}/{DIRECTORY}")
        if not any(self._sizes) and disk.exists(paths[1]):
            disk.remove(paths[1])  # first, so that no old offset refers to a new block
        with closing(disk.open(paths[number])) as file:
            if file.size() < size:
                raise DerivedFileError(paths[number], "the file is missing or incomplete")
            if file.size() > size:
                file.truncate(size)
            file.write(data)
            if syncs:
                file.fdatasync()
