"""The reserve of free space, which only the journal and the appends of checkpoints may use."""

from __future__ import annotations

import errno
from contextlib import closing
from typing import Final

from psdb_world.ports import Disk

PROBE: Final = "space"
"""The file with this name and the suffix `.tmp` tests whether a full disk has room again."""
PROBE_SECONDS: Final = 1.0
_PROBE_BYTES: Final = 256 * 1024
RESERVE_BYTES_MAX: Final = 64 * 1024 * 1024
_RESERVE_SHARE: Final = 20
"""A divisor of the file system's size."""


def has_room(disk: Disk, path: str, size_bytes: int, *, is_optional: bool = True) -> bool:
    """Return whether this much more fits. Optional work must also leave the reserve free."""
    used, total = disk.space(path)
    reserve = min(RESERVE_BYTES_MAX, total // _RESERVE_SHARE) if is_optional else 0
    return not total or used + size_bytes + reserve <= total  # some mounts report no size


def check_room(disk: Disk, path: str, size_bytes: int, *, is_optional: bool = True) -> None:
    """Raise the OSError of a full disk unless it `has_room`."""
    if not has_room(disk, path, size_bytes, is_optional=is_optional):
        raise OSError(errno.ENOSPC, f"No space left on device for {size_bytes} bytes", path)


def probe(disk: Disk, dbpath: str) -> None:
    """Raise OSError unless a small file can be written. A quota may not show in the free space."""
    check_room(disk, dbpath, _PROBE_BYTES, is_optional=False)
    path = f"{dbpath}/{PROBE}.tmp"
    with closing(disk.open(path)) as file:
        try:
            file.write(bytes(_PROBE_BYTES))
        finally:
            disk.remove(path)
