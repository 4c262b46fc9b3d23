"""Temporary files for stages that exceed their memory limit, stored in `<dbpath>/spill`."""

from __future__ import annotations

import re
from typing import Final

from psdb_server.execution.spill import Spill
from psdb_store.engine import Engine
from psdb_store.errors import DiskFullError
from psdb_store.files.free_space import has_room
from psdb_world.ports import World

_NAME: Final = re.compile(r"[0-9a-f]{32}")


class SpillFile(Spill):
    """A file that is deleted on close or, after a crash, at the next startup."""

    def __init__(self, engine: Engine) -> None:
        world, disk, self._blocks = engine.world, engine.world.disk, engine.blocks
        directory = f"{engine.dbpath}/spill"
        disk.make_dirs(directory)
        self._path = f"{directory}/{world.random.uuid().hex()}"
        super().__init__(disk, disk.open(self._path))

    async def append(self, data: bytes) -> int:
        """Raises OutOfDiskSpace (14031) rather than take the space that writes need."""
        if not has_room(self._disk, self._path, len(data)):
            await self._blocks.give_way()
            if not has_room(self._disk, self._path, len(data)):
                raise DiskFullError("the temporary file of a query")
        return await super().append(data)

    async def close(self) -> None:
        """Remove the file."""
        await super().close()
        self._disk.remove(self._path)


def sweep(world: World, dbpath: str) -> None:
    """Delete the spill files that an earlier process left behind."""
    disk = world.disk
    directory = f"{dbpath}/spill"
    for name in disk.list(directory):
        if _NAME.fullmatch(name):  # file servers add entries of their own
            disk.remove(f"{directory}/{name}")
