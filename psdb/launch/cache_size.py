"""The defaults that follow the memory limit: the cache, and the sizes at which stages spill."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from psdb_base.limits import SpillSizes
from psdb_server.diagnostics.process_info import memory_total_bytes

_SMALL_MACHINE_MB: Final = 1024
USUAL_MB_MIN: Final = 256
"""The least default on a machine that is not small."""
_MEMBER_MB_MIN: Final = 64
_RESERVED_BYTES: Final = 256 * 2**20


def of_machine() -> int:
    """Return the megabytes for all caches: half of the memory above 1 GB, or a quarter of less."""
    memory = memory_total_bytes() // 2**20
    return max((memory - _SMALL_MACHINE_MB) // 2, min(memory // 4, USUAL_MB_MIN))


def spill_sizes() -> SpillSizes | None:
    """Return the sizes at which stages spill on a small machine, or None on any other.

    A sort counts its true memory, so it can have a quarter of what the machine has to spare.
    A group cannot, because `$push` takes several times what it counts.
    """
    memory = memory_total_bytes()
    if memory >= _SMALL_MACHINE_MB * 2**20:
        return None
    share = memory // 16
    spare = (memory - _RESERVED_BYTES) // 4
    return SpillSizes(sort_bytes=max(share, spare), other_bytes=share)


def of_member(role: str, roles: Sequence[str]) -> int:
    """Return one member's megabytes, given the roles of all servers that start together.

    A config server stores little, so it gets the minimum. The other members share the rest.
    """
    if role == "configsvr":
        return _MEMBER_MB_MIN
    rest = of_machine() - _MEMBER_MB_MIN * roles.count("configsvr")
    return max(rest // roles.count(role), _MEMBER_MB_MIN)
