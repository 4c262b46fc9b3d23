"""Seeded histories with damaged files and pages, a full disk and repairs; see `damage_history`."""

import pytest

from support.damage_history import check_history
from support.slices import sample


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(60), 2))
def test_a_history_ends_like_its_model(seed):
    check_history(seed)


def check_many():
    """The finder of the planted storage faults."""
    for seed in range(60):
        check_history(seed)
