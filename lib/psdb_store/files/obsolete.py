"""The files that the manifest no longer lists, and the pins that delay their removal.

A snapshot or a backup pins the manifest that it copies. The pin keeps only that manifest's files,
so overlapping transfers cannot accumulate every version that a compaction writes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from psdb_store.files.damage import set_aside
from psdb_store.files.data_file import THREAD
from psdb_store.files.file_writer import FileSpace
from psdb_store.files.leftovers import remove_data_file
from psdb_store.files.manifest import NAME, empty, files_of, line_of, read_manifest
from psdb_store.files.snapshot_derived import derived_paths


class ObsoleteFiles:
    """Removes the obsolete data files of one engine.

    Args:
        on_unpinned: Called when a pin has ended, and files are waiting for their removal.

    Attributes:
        waiting: The paths of the files that are yet to be removed, relative to the dbpath.
    """

    def __init__(self, space: FileSpace, on_unpinned: Callable[[], None]) -> None:
        self._disk, self._dbpath = space.disk, space.dbpath
        self._damage, self._on_unpinned = space.record_cache.damage, on_unpinned
        self._pins: dict[object, list[str]] = {}
        self.waiting: list[str] = []

    @property
    def pinned(self) -> set[str]:
        """The absolute paths of the data files and derived files of all pinned manifests."""
        return {path for paths in self._pins.values() for path in paths}

    async def pin(self) -> tuple[bytes, Callable[[], None]]:
        """Return the manifest line, and keep its files until the returned function is called.

        This does not wait for a running checkpoint, which may itself be waiting for a commit that
        needs the member that will receive the snapshot. The manifest is read on the thread that
        replaces it, so its files are pinned before they can become obsolete.
        """
        disk, dbpath, key = self._disk, self._dbpath, object()
        paths = self._pins[key] = []

        def read() -> bytes:
            if not disk.exists(f"{dbpath}/{NAME}"):
                return line_of(empty())
            manifest = read_manifest(disk, dbpath)
            paths.extend([f"{dbpath}/{file['path']}" for file in files_of(manifest)])
            paths.extend(derived_paths(disk, dbpath, manifest))
            return disk.read(f"{dbpath}/{NAME}")

        def unpin() -> None:
            self._pins.pop(key, None)
            if self.waiting:
                self._on_unpinned()

        try:
            line: bytes = await disk.submit(THREAD, read)
        except BaseException:
            unpin()
            raise
        return line.rstrip(b"\n"), unpin

    async def remove(self) -> None:
        """Remove the waiting files that are not pinned, and the directories that become empty."""
        pinned = self.pinned
        for path in [path for path in self.waiting if f"{self._dbpath}/{path}" not in pinned]:
            self.waiting.remove(path)
            await self._disk.submit(THREAD, partial(self._remove_one, path))
            self._damage.forget(path)

    def _remove_one(self, path: str) -> None:
        if path in self._damage:
            set_aside(self._disk, self._dbpath, [path])
        else:
            remove_data_file(self._disk, self._dbpath, path)
