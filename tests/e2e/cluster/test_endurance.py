"""Runs `endurance.py` with a low open-file limit for PSDB_DAY_SECONDS seconds."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

SECONDS = float(os.environ.get("PSDB_DAY_SECONDS", "300"))
SCRIPT = Path(__file__).with_name("endurance.py")
OPEN_FILES_MAX = 1024


@pytest.mark.soak
@pytest.mark.timeout(SECONDS + 900)
def test_no_data_loss_or_resource_leak_under_faults() -> None:
    limited = f'ulimit -n {OPEN_FILES_MAX} && exec "$@"'
    done = subprocess.run(
        ["sh", "-c", limited, "sh", sys.executable, str(SCRIPT), str(SECONDS)],
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
