"""Garbage collector tuning for processes that hold many records."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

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


LONG_REQUEST = """
import asyncio, gc
from psdb_base.scheduling.pausing import PAUSE_STEPS, hosted, pace, pausable
from psdb_base.scheduling.scheduler import Scheduler
from psdb_world import collector

@pausable
async def request():
    lists = []
    for _ in range(5):
        lists.append([b""] * 600_000)  # which triggers no collection
        for _ in range(81):
            pace(PAUSE_STEPS)
    print(sum(type(each) is list and len(each) == 600_000 for each in gc.get_objects()))

collector.keep_pauses_short()
asyncio.run(hosted(request()))
Scheduler.after_turn = staticmethod(collector.after_turn)
asyncio.run(hosted(request()))
"""


REPLACED_CACHE = """
import gc
from psdb_world import collector

cache = [[] for _ in range(200_000)]
collector.keep_pauses_short()
for after_turn in (collector.after_turn, int):
    youngest = []
    for at in range(len(cache)):
        cache[at] = []  # which leaves the net number of containers as it is
        if at % 1000 == 0:
            after_turn()
            youngest.append(len(gc.get_objects(generation=0)))
    print(max(youngest))
    collector.gc_freeze()
"""


def numbers_printed_by(program: str) -> list[int]:
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, cwd=ROOT, check=True
    )
    return list(map(int, done.stdout.split()))


def test_a_cache_that_replaces_its_content_leaves_little_to_each_collection() -> None:
    with_checks, without = numbers_printed_by(REPLACED_CACHE)
    assert with_checks < 20_000 < 150_000 < without


def test_a_long_request_leaves_no_huge_containers_to_the_next_collection() -> None:
    assert numbers_printed_by(LONG_REQUEST) == [5, 0]


def test_growing_data_is_frozen_and_garbage_is_not() -> None:
    """The collector never has many containers to scan, and the frozen objects are live."""
    most, garbage = numbers_printed_by(PROGRAM)
    assert most < 120_000
    assert garbage < 30  # of 5,000: the one that was live at each freeze
