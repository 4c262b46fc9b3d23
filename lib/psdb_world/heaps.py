"""Returning freed heap memory from glibc to the operating system.

Memory freed in the middle of a glibc heap stays resident until `malloc_trim` is called. Until then
it is reused, which for a buffer of several megabytes is much faster than mapping new pages. The
allocators of other platforms either return memory themselves or offer no such control.
"""

from __future__ import annotations

import ctypes
from typing import Any, Final

from psdb_world.platforms import system

TRIM_BYTES_MIN: Final = 12 * 2**20
"""Trim only when this much is free. That blocks allocation in other threads for about 10 ms."""
_SETTINGS: Final = {
    # M_ARENA_MAX. `malloc_trim` cannot shrink the arenas of other threads, and the interpreter lock
    # leaves little contention for a single one.
    -8: 1,
    # M_MMAP_THRESHOLD, at its maximum. Smaller blocks come from the heap.
    -3: 32 * 2**20,
    # M_TRIM_THRESHOLD. `free` itself returns the end of the heap once this much of it is unused.
    -1: 64 * 2**20,
}


def configure() -> None:
    """Set the parameters of `mallopt`. Call this before the process starts other threads."""
    library: Any = ctypes.CDLL(None)
    for parameter, value in _SETTINGS.items():
        library.mallopt(parameter, value)


class _Mallinfo2(ctypes.Structure):
    """`struct mallinfo2`."""

    _fields_ = [
        (name, ctypes.c_size_t) for name in (
            "arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks",
            "fordblks", "keepcost",
        )
    ]  # fmt: skip


class Glibc:
    """The glibc allocator of this process."""

    def __init__(self) -> None:
        library: Any = ctypes.CDLL(None)
        self._trim = library.malloc_trim
        self._trim.argtypes = [ctypes.c_size_t]
        self._mallinfo2 = getattr(library, "mallinfo2", None)  # since glibc 2.33
        if self._mallinfo2 is not None:
            self._mallinfo2.restype = _Mallinfo2
        self._overhead: int | None = None
        self._used_max = 0

    def trim(self) -> int:
        """Trim the heaps if enough memory is free; return the decrease in resident size.

        glibc still counts trimmed memory as free, so its free count is no guide. Instead, this
        tracks how much the resident size minus the allocated bytes has grown since the last trim.
        Python's own allocator can hide that growth by releasing as much, so a decrease of the
        allocated bytes counts too.
        """
        before, _virtual = system.process_memory_bytes()
        used = self._used()
        self._used_max = max(self._used_max, used)
        if self._overhead is not None:
            self._overhead = min(self._overhead, before - used)
            if max(before - used - self._overhead, self._used_max - used) < TRIM_BYTES_MIN:
                return 0
        self._trim(0)
        after, _virtual = system.process_memory_bytes()
        self._used_max = self._used()
        self._overhead = after - self._used_max
        return max(0, before - after)

    def _used(self) -> int:
        if self._mallinfo2 is None:
            return 0
        info = self._mallinfo2()
        return int(info.uordblks + info.hblkhd)
