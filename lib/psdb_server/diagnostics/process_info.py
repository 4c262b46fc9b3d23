"""Memory, CPU and resource usage of this process, read from the operating system on demand."""

from __future__ import annotations

import os
import platform
import sys

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_server.diagnostics import control_groups
from psdb_world.platforms import system


def process_id() -> int:
    return os.getpid()


def build_environment() -> Document:
    """Return the `buildEnvironment` of `buildInfo`."""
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
    """Return the physical memory, or the control group's limit if that is lower."""
    return min([system.physical_memory_bytes(), *control_groups.memory_limits()])
