"""Crash recovery after power failures at random points of random `store_workload` runs."""

from __future__ import annotations

import os
import random

import pytest

from support.simdisk import SimDisk
from support.slices import size
from support.store_workload import recover, workload
from support.thresholds import draw_page_thresholds, shrunk

POINTS = int(os.environ.get("PSDB_CRASH_POINTS", size(100, 500)))
POINTS_PER_RUN = 25
FIRST = int(os.environ.get("PSDB_CRASH_FIRST", "0"))
"""Seed of the first run."""


@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(FIRST, FIRST + POINTS // POINTS_PER_RUN))
def test_power_cuts(seed: int) -> None:
    with shrunk(draw_page_thresholds(random.Random(seed))):
        points = workload(seed, SimDisk(seed), POINTS_PER_RUN)
        assert points
        for number, point in enumerate(points):
            recover(point, number)
