"""Giving memory back to the system that glibc keeps for the process.

What is freed in the midst of a heap stays with the process until `malloc_trim` is called. Large
blocks are kept out of the heaps: the system gets them back when they are freed. Other systems'
libraries do all of this by themselves, or cannot be told to.
"""

from __future__ import annotations

import ctypes
import os
from typing import Any, Final

MUCH_BYTES: Final = 32 * 2**20
"""Trimming keeps other threads from the heap meanwhile: some ten milliseconds for so much."""
LARGE_BYTES: Final = 2**20
"""Blocks from here on have memory of their own. By itself glibc raises this to what was freed."""
_MMAP_THRESHOLD: Final = -3
_TRIM_THRESHOLD: Final = -1
"""`M_MMAP_THRESHOLD` and `M_TRIM_THRESHOLD` of `mallopt`."""
_STATM: Final = "/proc/self/statm"


class _Mallinfo2(ctypes.Structure):
    """`struct mallinfo2`."""

    _fields_ = [
        (name, ctypes.c_size_t) for name in (
            "arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks",
            "fordblks", "keepcost",
        )
    ]  # fmt: skip


class Glibc:
    """The heaps of this process."""

    def __init__(self) -> None:
        library: Any = ctypes.CDLL(None)
        library.mallopt(_MMAP_THRESHOLD, LARGE_BYTES)
        library.mallopt(_TRIM_THRESHOLD, 16 * LARGE_BYTES)
        self._trim = library.malloc_trim
        self._trim.argtypes = [ctypes.c_size_t]
        self._mallinfo2 = getattr(library, "mallinfo2", None)  # glibc 2.33
        if self._mallinfo2 is not None:
            self._mallinfo2.restype = _Mallinfo2
        self._beside: int | None = None

    def give_back(self) -> int:
        """Give back what is free if that is much; return by how much the process shrank.

        Free memory that was given back still counts as free, so that it does not tell. What the
        process had beside its heaps' used parts after the last time does.
        """
        before = resident_bytes()
        beside = before - self._used()
        if self._beside is not None:
            self._beside = min(self._beside, beside)
            if beside - self._beside < MUCH_BYTES:
                return 0
        self._trim(0)
        after = resident_bytes()
        self._beside = after - self._used()
        return max(0, before - after)

    def _used(self) -> int:
        if self._mallinfo2 is None:
            return 0
        info = self._mallinfo2()
        return int(info.uordblks + info.hblkhd)


def resident_bytes() -> int:
    """Return how much of the process is in memory."""
    with open(_STATM, encoding="ascii") as file:  # noqa: PTH123 -- a port of the world
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
