"""The resource limits that Linux control groups set for this process. The lowest limit applies."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

ROOT: Final = Path("/sys/fs/cgroup")
MEMBERSHIPS: Final = Path("/proc/self/cgroup")


def memory_limits() -> Iterator[int]:
    """Yield the limits in bytes."""
    for group in _groups("memory"):
        limit = _read(group / "memory.max") or _read(group / "memory.limit_in_bytes")
        if limit.isdigit():
            yield int(limit)


def cores_available() -> int:
    """Return the number of cores that CPU affinity and the control group allow, at least 1."""
    affinity = getattr(os, "sched_getaffinity", None)
    cores = len(affinity(0)) if affinity is not None else os.cpu_count() or 1
    return max(1, min([cores, *core_limits()]))


def core_limits() -> Iterator[int]:
    """Yield the CPU quotas in whole cores."""
    for group in _groups("cpu"):
        quota, _, period = _read(group / "cpu.max").partition(" ")
        quota = quota or _read(group / "cpu.cfs_quota_us")
        if quota.isdigit():
            yield int(quota) // int(period or _read(group / "cpu.cfs_period_us"))


def _groups(controller: str) -> Iterator[Path]:
    """Yield the directories of this process's group and its ancestors, in versions 1 and 2."""
    for line in _read(MEMBERSHIPS).splitlines():
        _, controllers, name = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            group = Path(name.lstrip("/"))
            mount = ROOT / controller if controllers else ROOT
            yield from (mount / each for each in (group, *group.parents))


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="surrogateescape").strip()
    except OSError:  # another system, or a group that is not visible in this container
        return ""
