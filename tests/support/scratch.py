"""The location of the tests' temporary files.

Servers sync their files constantly, which on a disk takes much of the suite's time. The results
are the same in memory: a killed process keeps the page cache, and power cuts are simulated.
"""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile

import pytest

_MEMORY = "/dev/shm"
_FREE_BYTES_MIN = 4 * 2**30


class MemoryScratch:
    """A pytest plugin that keeps temporary files in memory, and removes them if all tests pass."""

    def __init__(self) -> None:
        self._directory = tempfile.mkdtemp(prefix="psdb-", dir=_MEMORY)
        os.environ["TMPDIR"] = tempfile.tempdir = self._directory

    @staticmethod
    def is_available() -> bool:
        """Return whether TMPDIR is unset, and the shared memory file system is large enough."""
        if "TMPDIR" in os.environ or not os.access(_MEMORY, os.W_OK):
            return False
        found = os.statvfs(_MEMORY)
        runs_programs = not found.f_flag & getattr(os, "ST_NOEXEC", 0)  # tests install PSDB there
        return runs_programs and found.f_bavail * found.f_frsize >= _FREE_BYTES_MIN

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if exitstatus != pytest.ExitCode.TESTS_FAILED:
            atexit.register(shutil.rmtree, self._directory, ignore_errors=True)
