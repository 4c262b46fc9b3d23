"""A sample of the hosts scenario."""

from __future__ import annotations

import pytest

from sim.hosts.deployment import HIDDEN, Shape
from sim.hosts.mistakes import MISTAKES
from sim.hosts.scenario import HostsScenario
from sim.hosts.scripted import THREE, play
from support.slices import seeds


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_HOSTS_SEEDS", 3, 12))
def test_every_set_recovers_or_names_a_remedy(seed):
    assert HostsScenario(seed).run().operations


@pytest.mark.long
def test_a_seed_determines_the_run():
    first, second = (HostsScenario(1, seconds=15).run() for _ in range(2))
    assert first.trace == second.trace


@pytest.mark.long
@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda one: one.__name__)
def test_a_mistake_loses_no_write(mistake):
    async def script(trial, cluster, *_):
        await mistake(trial, cluster, cluster.groups["rs0"])

    play(script, Shape({"rs0": [*THREE, HIDDEN | {"votes": 0}], "config": [{}]}, key=b"key"))
