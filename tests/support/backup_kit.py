"""Runs `psdb up` and the backup tools as processes."""

from __future__ import annotations

import contextlib
import io
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from psdb.cli import main


def psdb(*arguments: str) -> tuple[int, str]:
    """Run the tool; return its exit code and output."""
    said = io.StringIO()
    with contextlib.redirect_stdout(said), contextlib.redirect_stderr(said):
        code = main(list(arguments))
    return code, said.getvalue()


def good(*arguments: str) -> str:
    code, said = psdb(*arguments)
    assert code == 0, said
    return said


@contextlib.contextmanager
def up(dbpath: Path, *flags: str) -> Iterator[str]:
    """Run `psdb up` as a user does, and yield the connection string that it prints when ready."""
    command = [sys.executable, "-m", "psdb", "up", "--port", "0", "--dbpath", str(dbpath), *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next(line for line in process.stdout if "is ready" in line).split()[-1]
        finally:
            process.terminate()
