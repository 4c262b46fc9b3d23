"""Compaction: copy the live lines of a data file to a new file.

The record directory lists those lines, which are verified and copied verbatim. No document is
decoded or encoded, and the records in memory are not used.
"""

from __future__ import annotations

from functools import partial

from psdb_base.scheduling.pausing import yield_point
from psdb_store.files.data_file import THREAD, DataFile
from psdb_store.files.file_writer import FileSpace, FileWriter
from psdb_store.files.line_reader import LineReader, entries_of
from psdb_store.pages.directory import PAGE_RECORDS, Directory


async def copy_live(space: FileSpace, data: DataFile, writer: FileWriter) -> Directory:
    """Copy the last line of every record that is not deleted, and return their new directory.

    Raises StorageDamagedError if one of those lines is damaged.
    """
    disk, path, old = space.disk, f"{space.dbpath}/{data.path}", data.cached_file.directory
    new, reader = Directory(old.store), LineReader()
    file = await disk.submit(THREAD, partial(disk.open, path))
    try:
        after = None
        while rids := old.rids(after, 4 * PAGE_RECORDS):
            after = rids[-1]
            by_entry = dict(zip(old.get_all(rids), rids, strict=True))
            entries, done = sorted(by_entry), 0
            while done < len(entries):
                lines = await disk.submit(THREAD, partial(reader.read, file, path, entries, done))
                copied = map(by_entry.__getitem__, entries[done : done + len(lines)])
                new.put_all(list(copied), entries_of(lines, writer.position))
                await writer.add(b"".join(lines), len(lines))
                await yield_point(len(lines))
                done += len(lines)
    finally:
        file.close()
    new.source = old.source
    return new
