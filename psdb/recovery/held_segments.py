"""A disk on which a journal stays readable while its server trims it.

The tools read a log several times, because it can exceed their memory. A server with a full journal
removes its oldest segment whenever it has written another, which may be between two passes. An open
file outlives its removal, so each segment is opened when it is first listed. A copy would need the
space and the time for the whole journal.
"""

from __future__ import annotations

from contextlib import suppress

from psdb_store.files.inventory import JOURNAL
from psdb_store.log.segments import NAME
from psdb_world.files.read_only_disk import ReadOnlyDisk
from psdb_world.platforms import system
from psdb_world.ports import DiskFile


class HeldSegments(ReadOnlyDisk):
    """The real file system, plus the segments of one member that were trimmed since their listing.

    Their space is freed by `release`.
    """

    def __init__(self, dbpath: str) -> None:
        super().__init__()
        self._journal = f"{dbpath}/{JOURNAL}"
        self._held: dict[str, DiskFile] = {}
        system.raise_open_file_limit()

    def list(self, path: str) -> list[str]:
        names = super().list(path)
        if path != self._journal:
            return names
        segments = list(filter(NAME.fullmatch, names))
        with suppress(FileNotFoundError):  # the older ones have been trimmed too
            for name in reversed(segments):
                if name not in self._held:
                    self._held[name] = self.open(f"{path}/{name}")
        # A segment that is gone although an older one exists was rolled back.
        oldest = min(segments, default="")
        return sorted(name for name in self._held if name < oldest or name in segments)

    def read(self, path: str) -> bytes:
        try:
            return super().read(path)
        except FileNotFoundError:
            if (file := self._held.get(path.removeprefix(f"{self._journal}/"))) is None:
                raise
            return file.read_at(0, file.size())

    def release(self) -> None:
        while self._held:
            self._held.popitem()[1].close()
