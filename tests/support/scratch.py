"""The location of the tests' temporary files.

Servers sync their files constantly, which on a disk takes much of the suite's time. The results
are the same in memory: a killed process keeps the page cache, and power cuts are simulated.
"""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

from support.processes import runs

_MEMORY = "/dev/shm"
_FREE_BYTES_MIN = 4 * 2**30


def remove_abandoned(parent: Path) -> None:
    """Remove this user's directories of test runs whose process has ended."""
    for directory in parent.glob("psdb-*-*"):
        pid = directory.name.split("-")[1]
        with suppress(OSError):  # another run may be removing it
            if pid.isdigit() and directory.stat().st_uid == os.getuid() and not runs(int(pid)):
                shutil.rmtree(directory)


class MemoryScratch:
    """A pytest plugin that keeps temporary files in memory, and removes them if all tests pass.

    The files of a run that failed or was killed remain until the next one. They can take gigabytes,
    so several such runs would leave the tests without memory.
    """

    def __init__(self) -> None:
        remove_abandoned(Path(_MEMORY))
        self._directory = tempfile.mkdtemp(prefix=f"psdb-{os.getpid()}-", dir=_MEMORY)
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
