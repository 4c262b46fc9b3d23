"""Seeded resharding simulations, and planted faults that they must detect."""

from __future__ import annotations

import pytest

from psdb_configsvr.resharding.transfer import Transfer
from psdb_shardsvr.resharding import donor
from sim.workloads.resharding import KINDS, scenario
from sim.workloads.workload import Violation
from support.slices import sample


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seeds", sample([(0,), (0, 112)]), ids=str)
def test_no_document_is_lost_or_duplicated(seeds):
    # In seed 112 a shard steps down during the switch, after its coordinator has gone.
    results = [scenario(seed).run() for seed in seeds]
    assert any(result.changes.get(kind) for result in results for kind in KINDS)


def without_the_changes(patch):
    async def skip(engine, _collection, _batch, position):
        position["entry"] = engine.log_end

    patch.setattr(donor, "_add_changes", skip)


def without_the_last_changes(patch):
    finish = Transfer.finish

    async def nothing():
        return True

    async def early(self):
        self.step = nothing
        await finish(self)

    patch.setattr(Transfer, "finish", early)


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("plant", [without_the_changes, without_the_last_changes])
def test_a_removed_rule_is_detected(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(Violation):
        all(scenario(seed).run() for seed in range(60))
