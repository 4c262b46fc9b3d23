"""A process whose supervisor dies shuts down cleanly, or exits if its event loop hangs."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

PROGRAM = """
import asyncio, sys, time
from psdb_world.supervision import lifeline

async def main():
    stopped = asyncio.Event()
    lifeline.watch(0, stopped.set, 1.0)
    print("ready", flush=True)
    if sys.argv[1] == "hangs":
        time.sleep(600)
    await stopped.wait()
    if sys.argv[1] == "hangs while it stops":
        time.sleep(600)
    await asyncio.sleep(3)  # to stop takes its time

asyncio.run(main())
"""


@pytest.mark.parametrize(("how", "code"), [("stops", 0), ("hangs", 1), ("hangs while it stops", 1)])
def test_a_process_ends_when_its_pipe_closes(how: str, code: int) -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", PROGRAM, how], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(0.2)
    process.stdin.close()
    assert process.wait(30) == code
