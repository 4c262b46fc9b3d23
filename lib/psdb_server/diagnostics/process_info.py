"""Memory, CPU and resource usage of this process, read from the operating system on demand."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

from bson.int64 import Int64

from psdb_base.values import Document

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
    resident, virtual = _memory_bytes()
    return {
        "bits": 64,
        "resident": resident // 2**20,
        "virtual": virtual // 2**20,
        "supported": True,
    }


def resources() -> Document:
    """Return the `extra_info` section of `serverStatus`."""
    import resource

    usage = resource.getrusage(resource.RUSAGE_SELF)
    peak = usage.ru_maxrss if sys.platform != "darwin" else usage.ru_maxrss // 1024
    return {
        "note": "fields vary by platform",
        "user_time_us": Int64(int(usage.ru_utime * 1_000_000)),
        "system_time_us": Int64(int(usage.ru_stime * 1_000_000)),
        "maximum_resident_set_kb": Int64(peak),
        "input_blocks": Int64(usage.ru_inblock),
        "output_blocks": Int64(usage.ru_oublock),
        "page_reclaims": Int64(usage.ru_minflt),
        "page_faults": Int64(usage.ru_majflt),
        "voluntary_context_switches": Int64(usage.ru_nvcsw),
        "involuntary_context_switches": Int64(usage.ru_nivcsw),
    }


def _memory_bytes() -> tuple[int, int]:
    """Return the resident and virtual size, or the peak size and 0 if `/proc` cannot be read."""
    try:
        fields = Path("/proc/self/statm").read_text(encoding="ascii").split()
    except OSError:
        import resource

        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return (peak if sys.platform == "darwin" else peak * 1024), 0
    page = os.sysconf("SC_PAGE_SIZE")
    return int(fields[1]) * page, int(fields[0]) * page


def memory_total_bytes() -> int:
    """Return the physical memory, or the container's memory limit if that is lower."""
    total = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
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
