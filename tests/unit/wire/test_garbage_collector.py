"""Garbage collector tuning for processes that hold many records."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]

PROGRAM = """
import gc
from psdb_world import collector
from psdb_store.records.record import Record

looked_at = []

def note(phase, info):
    if phase == "start":
        looked_at.append(len(gc.get_objects()))

collector.keep_pauses_short()
gc.callbacks.append(note)
records = {}
for rid in range(500_000):
    records[rid] = Record(rid, b"", 0)
    if not rid % 100:
        knot = []
        knot.append(knot)  # garbage all the time
del knot
gc.collect()
gc.unfreeze()
print(max(looked_at), gc.collect())
"""


@pytest.mark.slow
def test_growing_data_is_frozen_and_garbage_is_not() -> None:
    """The collector never has many containers to scan, and the frozen objects are live."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, cwd=ROOT, check=True
    )
    most, garbage = map(int, done.stdout.split())
    assert most < 120_000
    assert garbage < 30  # of 5,000: the one that was live at each freeze
