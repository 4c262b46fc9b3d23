"""The default of `--cacheSizeMB`, for one server and for the members that share a machine."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from psdb_server.diagnostics.process_info import memory_total_bytes

_MACHINE_MB_MIN: Final = 256
_MEMBER_MB_MIN: Final = 64


def of_machine() -> int:
    """Return the megabytes for all caches on this machine: half of the memory above 1 GB."""
    return max((memory_total_bytes() // 2**20 - 1024) // 2, _MACHINE_MB_MIN)


def of_member(role: str, roles: Sequence[str]) -> int:
    """Return one member's megabytes, given the roles of all servers that start together.

    A config server stores little, so it gets the minimum. The other members share the rest.
    """
    if role == "configsvr":
        return _MEMBER_MB_MIN
    rest = of_machine() - _MEMBER_MB_MIN * roles.count("configsvr")
    return max(rest // roles.count(role), _MEMBER_MB_MIN)
