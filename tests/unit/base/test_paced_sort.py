"""The sort with pause points returns exactly what `sorted` does."""

from __future__ import annotations

import random
from operator import itemgetter

import pytest

from psdb_base.scheduling import paced_sort


@pytest.mark.parametrize("distinct", [1, 5, 10_000])
@pytest.mark.parametrize("count", [0, 128, 129, 1000])
def test_it_is_a_stable_sort(count: int, distinct: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paced_sort, "RUN", 128)
    rng = random.Random(count)
    pairs = [(rng.randrange(distinct), rng.random()) for _ in range(count)]
    for key in (None, itemgetter(0)):
        for reverse in (False, True):
            expected = sorted(pairs, key=key, reverse=reverse)
            assert paced_sort.paced_sorted(pairs, key, reverse=reverse) == expected
