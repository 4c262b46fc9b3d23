"""Small file systems that a test can fill, or mount read-only."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import contextmanager, suppress

import pytest


@contextmanager
def mounted(disk, megabytes):
    disk.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", disk]
    if not shutil.which("mount") or subprocess.run(mount, capture_output=True).returncode:
        pytest.skip("needs the privilege to mount a file system")
    try:
        yield disk
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def fill(disk, spare_bytes):
    with suppress(OSError), (disk / "filler").open("ab", buffering=0) as file:
        while file.write(bytes(4096)):
            pass
    os.truncate(disk / "filler", (disk / "filler").stat().st_size - spare_bytes)


def fingerprint(path):
    """Return the name, the time and the content of everything in a directory."""
    return {
        one: (one.stat().st_mtime_ns, one.is_file() and one.read_bytes())
        for one in (path, *path.rglob("*"))
    }
