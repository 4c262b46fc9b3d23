"""Restoring the records of a damaged data file from its blocks, which may be their only copy.

A block has neither record ids nor deletions. Two sources supply those:

- The root of a paged collection lists the last line of every record as of the manifest. It is named
  after the file's digest, so it also describes lines that are illegible or gone.
- Without a root, a damaged line may still show its record id and its checksum.
"""

from __future__ import annotations

from collections.abc import Iterator, MutableMapping
from contextlib import closing, suppress
from typing import Any, NoReturn

from psdb_store.blocks.block_file import BlockFile
from psdb_store.files.damage import Damage
from psdb_store.files.derived import DerivedFileError
from psdb_store.files.line_reader import tag_of, tag_of_line
from psdb_store.pages import roots
from psdb_store.pages.directory import PAGE_RECORDS, Directory
from psdb_store.pages.page_files import PageFiles
from psdb_store.pages.store import PageCache, PageStore
from psdb_store.records.record_cache import RecordCache
from psdb_store.repair.doubts import Doubts, line_of
from psdb_world.ports import World


class DerivedCopy:
    """The derived files of one collection of the manifest.

    Args:
        records, doubts: What was read from the data file. `restore` corrects both.

    Attributes:
        restored: The number of documents that were taken from blocks.
    """

    def __init__(
        self,
        world: World,
        dbpath: str,
        row: dict[str, Any],
        records: MutableMapping[int, bytes],
        doubts: Doubts,
    ) -> None:
        self._world, self._dbpath, self._row = world, dbpath, row
        self._records, self._doubts = records, doubts
        self._wanted: dict[int, int] = {}  # the record ids, by the entries of their last lines
        self.restored = 0

    def restore(self, *, may_rewind: bool) -> bool:
        """Return whether the records are now exactly those of the manifest.

        `may_rewind` means that the journal has every change that the file has beyond the manifest.
        """
        is_listed = False
        with suppress(DerivedFileError):
            if may_rewind:
                self._compare_with_root()
                is_listed = True
        by_tag: dict[int, list[tuple[int, bytes]]] = {}
        for rid, start in self._doubts.checksums():
            with suppress(ValueError):
                by_tag.setdefault(tag_of_line(start), []).append((rid, start))
        for entry, raw in self._copies() if self._wanted or by_tag else ():
            if entry in self._wanted:
                self._take(self._wanted.pop(entry), raw)
            for rid, start in by_tag.get(tag_of(entry), ()):
                if rid in self._doubts and not is_listed and line_of(rid, raw).startswith(start):
                    self._take(rid, raw)
        return is_listed and not self._wanted

    def _compare_with_root(self) -> None:
        """Remove the records that were deleted, and find those whose last version is missing."""
        disk, records = self._world.disk, self._records
        name = roots.root_name(self._row)
        root, file = roots.read_root(disk, PageFiles(disk), self._dbpath, name, None)
        with closing(file):
            directory = Directory(PageStore(PageCache(0), _no_file, file), root.directory)
            for first in range(0, self._row["nextRid"], PAGE_RECORDS):
                rids = range(first, min(first + PAGE_RECORDS, self._row["nextRid"]))
                for rid, entry in zip(rids, directory.get_all(rids), strict=True):
                    raw = records.get(rid)
                    if entry and (raw is None or tag_of_line(line_of(rid, raw)) != tag_of(entry)):
                        self._wanted[entry] = rid
                        continue
                    self._doubts.settle(rid)
                    if not entry:
                        records.pop(rid, None)

    def _copies(self) -> Iterator[tuple[int, bytes]]:
        world, dbpath = self._world, self._dbpath
        with closing(RecordCache(world.disk, dbpath, 0, Damage(dbpath, world.log))) as cache:
            for block in BlockFile(cache, self._row["files"][0]["path"]).intact():
                yield from ((entry, raw) for entry, raw in block.items() if raw)

    def _take(self, rid: int, raw: bytes) -> None:
        self.restored += self._records.get(rid) != raw
        self._records[rid] = raw
        self._doubts.settle(rid)


def _no_file() -> NoReturn:
    raise OSError("a repair only reads derived files")
