"""Measures the memory of an import in a process of its own."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

_PROGRAM = """
import sys
from psdb.cli import main
code = main(sys.argv[1:])
print("\\n" + open("/proc/self/status").read().partition("VmHWM:")[2].split()[0], code)
"""


def peak_of_import(path: Path, *flags: str) -> tuple[int, int]:
    """Return the peak of resident bytes, and the exit code."""
    if sys.platform != "linux":
        pytest.skip("needs /proc")
    command = [sys.executable, "-c", _PROGRAM, "import", str(path), *flags]
    kibibytes, code = subprocess.run(command, capture_output=True, check=True).stdout.split()[-2:]
    return int(kibibytes) * 1024, int(code)
