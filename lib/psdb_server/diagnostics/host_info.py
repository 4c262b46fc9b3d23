"""The reply of `hostInfo`: hardware and operating system information."""

from __future__ import annotations

import os
import platform
from pathlib import Path
from typing import Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_server.diagnostics.control_groups import cores_available
from psdb_server.diagnostics.process_info import memory_total_bytes
from psdb_world.platforms import system

_CPUS: Final = Path("/proc/cpuinfo")
_NODES: Final = Path("/sys/devices/system/node")
_VERSION: Final = Path("/proc/version")


def host_info(now: DatetimeMS, host: str) -> Document:
    page = system.page_bytes()
    pages = system.physical_memory_bytes() // page
    cpus = _cpus()
    nodes = len(list(_NODES.glob("node[0-9]*"))) or 1
    first = cpus[0] if cpus else {}
    return {
        "system": {
            "currentTime": now,
            "hostname": host,
            "cpuAddrSize": 64,
            "memSizeMB": Int64(pages * page // 2**20),
            "memLimitMB": Int64(min(pages * page, memory_total_bytes()) // 2**20),
            "numCores": os.cpu_count() or 1,
            "numCoresAvailableToProcess": cores_available(),
            "numPhysicalCores": _count_distinct(cpus, "physical id", "core id")
            or os.cpu_count()
            or 1,
            "numCpuSockets": _count_distinct(cpus, "physical id") or 1,
            "cpuArch": platform.machine(),
            "numaEnabled": nodes > 1,
            "numNumaNodes": nodes,
        },
        "os": {
            "type": platform.system(),
            "name": platform.platform(),
            "version": platform.release(),
        },
        "extra": {
            "versionString": _text(_VERSION) or platform.version(),
            "libcVersion": platform.libc_ver()[1],
            "kernelVersion": platform.release(),
            "cpuString": first.get("model name", platform.processor()),
            "cpuFrequencyMHz": first.get("cpu MHz", ""),
            "cpuFeatures": first.get("flags", ""),
            "pageSize": Int64(page),
            "numPages": pages,
            "maxOpenFiles": system.open_file_limit(),
        },
    }


def _text(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip() if path.exists() else ""


def _cpus() -> list[dict[str, str]]:
    """Return the entries of `/proc/cpuinfo`, or an empty list on other systems than Linux."""
    return [
        {
            name.strip(): value.strip()
            for name, _, value in (line.partition(":") for line in block.splitlines())
        }
        for block in _text(_CPUS).split("\n\n")
        if block
    ]


def _count_distinct(cpus: list[dict[str, str]], *names: str) -> int:
    """Count the distinct combinations of these fields. Returns 0 if the fields are absent."""
    return len({tuple(cpu[name] for name in names) for cpu in cpus if names[-1] in cpu})
