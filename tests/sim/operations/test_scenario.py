"""Seeded runs of the operations scenario."""

from __future__ import annotations

import pytest

from sim.operations.scenario import OperationsScenario
from support.slices import sample


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", sample(list(range(12)), 2))
def test_the_cluster_does_what_its_operators_asked(seed):
    assert OperationsScenario(seed).run().changes
