"""Administrative operations on a data directory: compaction, verification and disk usage."""

from __future__ import annotations

from psdb_store.blocks.verification import verify_with_blocks
from psdb_store.engine import Engine
from psdb_store.errors import DiskFullError, StorageDamagedError
from psdb_store.files.free_space import has_room
from psdb_store.records.collection import Collection


async def compact(engine: Engine, c: Collection) -> None:
    """Rewrite a collection's data file without its superseded and deleted records.

    Raises OutOfDiskSpace (14031) if the disk has no room for the copy.
    """
    await engine.compact(c)
    if (data := c.data) is not None and not c.dropped and data.garbage_bytes:
        if not has_room(engine.world.disk, engine.dbpath, data.size - data.garbage_bytes):
            raise DiskFullError(f"a copy of {c.ns}")


async def verify_lines(engine: Engine, c: Collection) -> None:
    """Verify a data file if its readers use blocks. Raises DataCorruptionDetected (301)."""
    await verify_with_blocks(engine.blocks, c, converts=False)


async def verify_files(engine: Engine, c: Collection) -> None:
    """Verify a collection's data file, its agreement with its blocks, and the whole log.

    Raises DataCorruptionDetected (301) if one of them is corrupt.
    """
    await engine.checkpointer.verify(c)
    await verify_with_blocks(engine.blocks, c, converts=True)
    unpin = engine.log_reader.pin(engine.journal.first_index - 1)
    try:
        await engine.journal.verify_chain()
    except StorageDamagedError as error:
        engine.damage.report(error.path, error)
        raise
    finally:
        unpin()


def disk_space(engine: Engine) -> tuple[int, int]:
    """Return the used and total bytes of the file system that holds the data directory."""
    return engine.world.disk.space(engine.dbpath)
