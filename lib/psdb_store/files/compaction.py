"""Compaction: copy the live lines of a data file to a new file.

The file is read twice, in blocks. A backward pass finds each record's last line, using one
dictionary entry per record and one byte per line. A forward pass copies those lines verbatim. No
document is decoded or encoded, and the records in memory are not used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.scheduling.pausing import yield_point
from psdb_store.files.data_file import THREAD, DataFile, blocks, line_rid
from psdb_store.files.file_writer import FileSpace
from psdb_store.records.record_cache import Offsets

if TYPE_CHECKING:
    from psdb_store.files.file_writer import FileWriter


async def copy_live(
    space: FileSpace, data: DataFile, writer: FileWriter, block_bytes: int
) -> Offsets:
    """Copy the last line of every record that is not deleted, in file order.

    Returns the offsets of the lines in the new file.
    """
    offsets = Offsets()
    disk = space.disk
    path = f"{space.dbpath}/{data.path}"
    flags = await _live_flags(disk, path, data.size, block_bytes)
    async for block in blocks(disk, path, data.size, block_bytes):
        kept = [line for line in block.split(b"\n")[:-1] if flags.pop()]
        if kept:
            offset = writer.position
            for line in kept:
                offsets.put(line_rid(line)[0], offset)
                offset += len(line) + 1
            await writer.add(b"\n".join(kept) + b"\n", len(kept))
        await yield_point()
    return offsets


async def _live_flags(disk: Any, path: str, size: int, block_bytes: int) -> bytearray:
    """Return one flag per line, last line first, that is set if the line is live."""
    seen: dict[int, None] = {}
    flags = bytearray()
    async for block in _blocks_reversed(disk, path, size, block_bytes):
        for line in reversed(block.split(b"\n")[:-1]):
            rid, is_deletion = line_rid(line)
            flags.append(0 if not rid or is_deletion or rid in seen else 1)
            seen[rid] = None
        await yield_point()
    return flags


async def _blocks_reversed(disk: Any, path: str, size: int, block_bytes: int) -> Any:
    """Yield the first `size` bytes in blocks of whole lines, last block first."""
    file = await disk.submit(THREAD, lambda: disk.open(path))
    try:
        end, rest = size, b""
        while end > 0:
            start = max(0, end - block_bytes)
            piece = await disk.submit(THREAD, lambda s=start, e=end: file.read_at(s, e - s))
            piece += rest
            end = start
            if start:
                head, newline, piece = piece.partition(b"\n")
                rest = head + newline
            if piece:
                yield piece
    finally:
        file.close()
