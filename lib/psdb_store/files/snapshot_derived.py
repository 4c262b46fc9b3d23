"""The derived files that accompany a snapshot, so that its receiver need not rebuild them.

They follow the snapshot's own files. Each collection of the manifest has four numbers: for its
root, its pages, its blocks and their offsets. Any of them may be absent or cut short, and no fault
in them fails the transfer.

The receiver keeps them in a directory of their own until the manifest is replaced. It accepts a
root only if all its pages have their checksums. After that the usual rules apply: startup rebuilds
the pages of another key version, and each read verifies its blocks.
"""

from __future__ import annotations

import posixpath
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

from psdb_store.blocks.block_file import block_paths, stored_sizes
from psdb_store.files import derived
from psdb_store.files.derived import DerivedFileError
from psdb_store.files.free_space import check_room
from psdb_store.pages import roots
from psdb_world.ports import Disk

INCOMING: Final = f"{derived.DIRECTORY}/incoming"
_FILES_PER_COLLECTION: Final = 4


async def derived_pieces(
    disk: Disk, dbpath: str, manifest: dict[str, Any], piece_bytes: int
) -> AsyncIterator[tuple[int, int, bytes]]:
    """Yield the file number, offset and data of each piece. The manifest must be pinned."""
    for place, row in enumerate(manifest["collections"]):
        for slot, (path, size) in _sources(disk, dbpath, row).items():
            for offset in range(0, size, piece_bytes):
                read = partial(
                    derived.read_part, disk, path, offset, min(piece_bytes, size - offset)
                )
                try:
                    data = await disk.submit(derived.THREAD, read)
                except OSError:
                    break
                yield place * _FILES_PER_COLLECTION + slot, offset, data


def derived_paths(disk: Disk, dbpath: str, manifest: dict[str, Any]) -> list[str]:
    """Return the files that `derived_pieces` reads."""
    sources = (_sources(disk, dbpath, row) for row in manifest["collections"])
    return [path for files in sources for path, _ in files.values()]


def _sources(disk: Disk, dbpath: str, row: dict[str, Any]) -> dict[int, tuple[str, int]]:
    """Return the paths of a collection's files, and their lengths as of its manifest entry."""
    found: dict[int, tuple[str, int]] = {}
    for file in row["files"]:
        directory = f"{dbpath}/{roots.DIRECTORY}"
        with suppress(OSError, DerivedFileError):
            name, size = roots.page_file_of(disk, root := f"{directory}/{roots.root_name(row)}")
            with closing(disk.open(root)) as opened:
                found |= {0: (root, opened.size()), 1: (f"{directory}/{name}", size)}
        blocks, offsets = (f"{dbpath}/{path}" for path in block_paths(file["path"]))
        with suppress(OSError):
            sizes = stored_sizes(disk, blocks, offsets, file["bytes"])
            found |= {2: (blocks, sizes[0]), 3: (offsets, sizes[1])}
    return found


class IncomingDerived:
    """The derived files of a snapshot that is being received. All methods block."""

    def __init__(self, disk: Disk, dbpath: str, manifest: dict[str, Any]) -> None:
        self._disk, self._dbpath, self._rows = disk, dbpath, manifest["collections"]
        self._directory = f"{dbpath}/{INCOMING}/{manifest['nextFile']}"
        self._targets: dict[str, str] = {}
        self.count = len(self._rows) * _FILES_PER_COLLECTION

    def write(self, number: int, offset: int, data: bytes) -> None:
        """Append a piece, if the disk has room and the earlier ones are stored."""
        with suppress(OSError):
            check_room(self._disk, self._dbpath, len(data))
            self._disk.make_dirs(self._directory)
            with closing(self._disk.open(f"{self._directory}/{number}")) as file:
                if file.size() == offset:
                    file.write(data)

    def verify(self) -> None:
        """Select the files to install."""
        for place, row in enumerate(self._rows):
            numbers = range(place * _FILES_PER_COLLECTION, (place + 1) * _FILES_PER_COLLECTION)
            root, pages, *blocks = (f"{self._directory}/{number}" for number in numbers)
            for file in row["files"]:
                with suppress(OSError, DerivedFileError):
                    name = roots.verify_pages(self._disk, root, pages)
                    self._accept(pages, f"{roots.DIRECTORY}/{name}")
                    self._accept(root, f"{roots.DIRECTORY}/{roots.root_name(row)}")
                with suppress(OSError):
                    for source, target in zip(blocks, block_paths(file["path"]), strict=True):
                        self._accept(source, target)

    def _accept(self, source: str, target: str) -> None:
        with closing(derived.open_existing(self._disk, source)) as file:
            file.fdatasync()  # this spares a rebuild after a power failure
        self._targets[source] = f"{self._dbpath}/{target}"

    def install(self) -> None:
        """Move the selected files into place. The engine must be closed."""
        with suppress(OSError):
            for source, target in self._targets.items():
                self._disk.make_dirs(posixpath.dirname(target))
                self._disk.rename(source, target)

    def remove(self) -> None:
        if self._disk.exists(self._directory):
            derived.remove_derived(self._disk, self._directory)
