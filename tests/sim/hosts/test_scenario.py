"""A sample of the hosts scenario."""

from __future__ import annotations

import pytest

from sim.hosts.scenario import HostsScenario
from support.slices import seeds


@pytest.mark.workload
@pytest.mark.parametrize("seed", seeds("PSDB_HOSTS_SEEDS", 3, 12))
def test_every_set_recovers_or_names_a_remedy(seed):
    assert HostsScenario(seed).run().operations


@pytest.mark.workload
def test_a_seed_determines_the_run():
    first, second = (HostsScenario(1, seconds=15).run() for _ in range(2))
    assert first.trace == second.trace
