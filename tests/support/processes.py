"""Inspection of other processes, on Linux and macOS."""

from __future__ import annotations

import contextlib
import os
import sys

import psutil
import pytest

HAS_PROCESS_TABLE = sys.platform != "linux" or os.path.exists("/proc/self/stat")
"""False in a Linux sandbox without /proc, where no program can inspect a process."""
needs_process_table = pytest.mark.skipif(not HAS_PROCESS_TABLE, reason="cannot inspect processes")


def inspect(pid: int) -> psutil.Process:
    """Return a process for inspection, or skip the rest of the test where that is impossible."""
    if not HAS_PROCESS_TABLE:
        pytest.skip("cannot inspect processes")
    return psutil.Process(pid)


def runs(pid: int) -> bool:
    """Return whether a process is running. A zombie does not count, if it can be recognized."""
    try:
        os.kill(pid, 0)
        return not HAS_PROCESS_TABLE or psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except ProcessLookupError, psutil.NoSuchProcess:
        return False


def command_line(pid: int) -> str:
    return " ".join(inspect(pid).cmdline())


def descendants_cpu_seconds() -> float:
    """Return the CPU time of the processes that this one has started, running or not."""
    total = os.times().children_user + os.times().children_system
    for child in psutil.Process().children(recursive=True) if HAS_PROCESS_TABLE else ():
        with contextlib.suppress(psutil.Error):
            total += sum(child.cpu_times()[:4])
    return total
