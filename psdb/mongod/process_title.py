"""The name and the arguments that `ps`, `pgrep` and psutil show for this process.

`setproctitle` suits a title that people read. It joins the arguments into one, and takes the name
from the first 15 characters of that, so a program that looks for `mongod` with the arguments
`--port` and `27017` finds neither. On Linux, this module therefore writes both itself.
"""

from __future__ import annotations

import ctypes
import os
import sys
from pathlib import Path
from typing import Final

from psdb_base import libraries, optional

_PR_SET_MM: Final = 35
_PR_SET_MM_MAP: Final = 14
_MAP_FIELDS: Final = (26, 27, 45, 46, 47, 47, 28, 48, 49, 50, 51)
"""The fields of `/proc/PID/stat` that correspond to the addresses in `struct prctl_mm_map`."""
_BRK, _ARG_START, _ARG_END = 5, 7, 8


def appear_as(name: str, argv: list[str]) -> bool:
    """Replace this process's name and arguments. Return False if the old arguments remain."""
    if sys.platform == "linux":
        try:
            Path("/proc/self/comm").write_text(name, encoding="ascii")
            _replace_arguments(b"".join(os.fsencode(argument) + b"\0" for argument in argv))
        except OSError:
            pass  # a sandbox may lack these files
        else:
            return True
    if optional.absence("setproctitle"):
        return False
    libraries.setproctitle.setproctitle(" ".join(argv))
    return True


def _replace_arguments(arguments: bytes) -> None:
    """Overwrite the memory from which the kernel reads `/proc/PID/cmdline`."""
    fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
    addresses = [int(fields[number - 3]) for number in _MAP_FIELDS if number - 3 < len(fields)]
    if len(addresses) < len(_MAP_FIELDS) or not addresses[_ARG_START]:
        raise OSError("the kernel does not report the address of the arguments")
    start, size = addresses[_ARG_START], addresses[_ARG_END] - addresses[_ARG_START]
    arguments = arguments[: size - 1].removesuffix(b"\0") + b"\0"
    ctypes.memmove(start, arguments.ljust(size, b"\0"), size)

    # The unused rest would appear as empty arguments. It does so if the kernel refuses this call.
    addresses[_ARG_END] = start + len(arguments)
    no_executable = int.from_bytes(bytes(4) + b"\xff" * 4, sys.byteorder)
    layout = (ctypes.c_uint64 * 13)(*addresses, 0, no_executable)
    libc = ctypes.CDLL(None)
    libc.sbrk.restype = ctypes.c_size_t
    size_argument, zero = ctypes.c_ulong(ctypes.sizeof(layout)), ctypes.c_ulong(0)
    layout[_BRK] = libc.sbrk(zero)  # last, because an allocation may move the end of the heap
    libc.prctl(_PR_SET_MM, ctypes.c_ulong(_PR_SET_MM_MAP), layout, size_argument, zero)
