"""Compaction: count the garbage of a data file, and copy its live lines to a new file.

The record directory lists those lines, which are verified and copied verbatim. No document is
decoded or encoded, and the records in memory are not used. The blocks are copied in the same pass.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from itertools import compress
from operator import not_

from psdb_base.scheduling.pausing import yield_point
from psdb_store.blocks.block_file import BlockWriter
from psdb_store.blocks.line_scan import converted
from psdb_store.files.data_file import THREAD, DataFile, check_exists
from psdb_store.files.file_writer import FileSpace, FileWriter
from psdb_store.files.line_reader import LineReader, entries_before, moved_entries
from psdb_store.pages.directory import PAGE_RECORDS, Directory


def is_due(garbage_bytes: int, size_bytes: int, garbage_bytes_min: int) -> bool:
    return garbage_bytes >= garbage_bytes_min and garbage_bytes * 2 >= size_bytes


async def line_bytes(space: FileSpace, data: DataFile, rids: list[int], end: int) -> int:
    """Return the length of those last lines of records that start before the offset `end`.

    The directory has no lengths, so the lines are read. Raises StorageDamagedError.
    """
    disk, path = space.disk, f"{space.dbpath}/{data.path}"
    entries = entries_before(data.cached_file.directory.get_all(rids), end)

    def read() -> int:
        reader, done, size = LineReader(), 0, 0
        with closing(disk.open(path)) as file:
            while done < len(entries):
                lines = reader.read(file, path, entries, done)
                done, size = done + len(lines), size + sum(map(len, lines))
        return size

    return await disk.submit(THREAD, read) if entries else 0


async def copy_live(
    space: FileSpace, data: DataFile, writer: FileWriter, blocks: BlockWriter | None
) -> Directory:
    """Copy the last line of every record that is not deleted, and return their new directory.

    Raises StorageDamagedError if one of those lines is damaged.
    """
    disk, path, old = space.disk, f"{space.dbpath}/{data.path}", data.cached_file.directory
    new, reader = Directory(old.store), LineReader()
    check_exists(disk, path)
    file = await disk.submit(THREAD, partial(disk.open, path))
    try:
        after = None
        while rids := old.rids(after, 4 * PAGE_RECORDS):
            after = rids[-1]
            listed, moved = old.get_all(rids), list[int]()
            entries = sorted(listed)
            while (done := len(moved)) < len(entries):
                lines = await disk.submit(THREAD, partial(reader.read, file, path, entries, done))
                before = entries[done : done + len(lines)]
                moved += moved_entries(before, lines, writer.position)
                if blocks is not None and blocks.is_active:
                    await blocks.add(moved[done:], await _raws(data, before, lines))
                await writer.add(b"".join(lines), len(lines))
                await yield_point(len(lines))
            # In the order of the record ids, each page of the directory is written only once.
            new.put_all(rids, list(map(dict(zip(entries, moved, strict=True)).__getitem__, listed)))
    finally:
        file.close()
    if blocks is not None:
        await blocks.finish(writer.position)
    new.source = old.source
    return new


async def _raws(data: DataFile, entries: list[int], lines: list[bytes]) -> list[bytes]:
    """Return the BSON of lines, converting only those that no block has."""
    if all(raws := data.cached_file.blocks.read_all(entries)):
        return raws
    read = iter(await converted(list(compress(lines, map(not_, raws)))))
    return [raw or next(read) for raw in raws]
