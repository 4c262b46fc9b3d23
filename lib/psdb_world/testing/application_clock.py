"""The clock that tests control: the time of `$$NOW`, `$currentDate` and TTL expiry.

Its setting is a memory-mapped file that all servers of a deployment share. A change therefore
reaches every router and member at once, even one that is partitioned, paused or restarted later.
"""

from __future__ import annotations

import mmap
from typing import Final

from psdb_world.ports import Clock

_SIZE_BYTES: Final = 8
"""One aligned integer, so that no reader sees half of an update: 0, or twice the time plus 1."""
MS_MIN: Final = -62_135_596_800_000
MS_MAX: Final = 253_402_300_799_999
"""The clock's range is the years 1 to 9999, which every driver can represent."""


class ApplicationClock:
    """Follows the real clock until it is set, and then stands still until it is changed again."""

    def __init__(self, path: str, real: Clock) -> None:
        self._real = real
        with open(path, "a+b") as file:  # noqa: PTH123
            if file.tell() > _SIZE_BYTES:
                raise ValueError(f"{path} is not the file of a test clock")
            if not file.tell():
                file.truncate(_SIZE_BYTES)
            self._setting = memoryview(mmap.mmap(file.fileno(), _SIZE_BYTES)).cast("q")

    def now_ms(self) -> int:
        setting = self._setting[0]
        return setting >> 1 if setting else self._real.now_ms()

    def set(self, ms: int) -> None:
        """Stop the clock at a time. Raises ValueError if it is out of range."""
        if not MS_MIN <= ms <= MS_MAX:
            raise ValueError("the time must be within the years 1 to 9999")
        self._setting[0] = ms << 1 | 1

    def reset(self) -> None:
        """Follow the real clock again."""
        self._setting[0] = 0

    def close(self) -> None:
        """Unmap the file, so that it can be removed."""
        self._setting.release()
