"""Memory, CPU and resource usage of this process, read from the operating system on demand."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

from bson.int64 import Int64

from psdb_base.values import Document
from psdb_world.platforms import system

CPU_QUOTA: Final = Path("/sys/fs/cgroup/cpu.max")


def process_id() -> int:
    return os.getpid()


def build_environment() -> Document:
    """Return the `buildEnvironment` of `buildInfo`."""
    import platform

    return {
        "distmod": "",
        "distarch": platform.machine(),
        "target_arch": platform.machine(),
        "target_os": sys.platform,
        "python": platform.python_version(),
    }


def memory() -> Document:
    """Return the `mem` section of `serverStatus`, in MiB."""
    resident, virtual = system.process_memory_bytes()
    return {
        "bits": 64,
        "resident": resident // 2**20,
        "virtual": virtual // 2**20,
        "supported": True,
    }


def resources() -> Document:
    """Return the `extra_info` section of `serverStatus`."""
    counters = {name: Int64(value) for name, value in system.resource_usage().items()}
    return {"note": "fields vary by platform", **counters}


def memory_total_bytes() -> int:
    """Return the physical memory, or the container's memory limit if that is lower."""
    total = system.physical_memory_bytes()
    for name in ("/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"):
        limit = Path(name)
        if limit.exists() and (text := limit.read_text(encoding="ascii").strip()).isdigit():
            return min(total, int(text))
    return total


def cores_available() -> int:
    """Return the number of cores that CPU affinity and the container's quota allow, at least 1."""
    affinity = getattr(os, "sched_getaffinity", None)
    cores = len(affinity(0)) if affinity is not None else os.cpu_count() or 1
    if CPU_QUOTA.exists():
        quota, period = CPU_QUOTA.read_text(encoding="ascii").split()
        if quota.isdigit():
            return max(1, min(cores, int(quota) // int(period)))
    return cores
