"""Seeded fuzzing of Raft safety and liveness. `Storm(seed).run()` replays a failure."""

from __future__ import annotations

import os
from collections import Counter

import pytest

from support.slices import size
from unit.raft.storm import Storm

COUNT = int(os.environ.get("PSDB_STORMS", size(50, 200)))
FIRST = int(os.environ.get("PSDB_STORMS_FIRST", "0"))


@pytest.mark.long
@pytest.mark.parametrize("first", range(FIRST, FIRST + COUNT, 50))
def test_storm(first: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(first, first + 50):
        storm = Storm(seed)
        try:
            storm.run()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
        seen += storm.seen
    assert seen["config changed"] > 5
    assert seen["crash"] > 50
