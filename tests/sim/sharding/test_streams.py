"""Seeded change stream simulations, and planted faults that they must detect.

Rerun a failing seed with PSDB_SEED=N, or with full logs by `make replay ARGS="streams --seed N
--log"`.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from psdb_router.change_streams.merged import MergedEvents
from psdb_shardsvr.change_streams import events
from psdb_shardsvr.change_streams.stream import ChangeStreamSource
from sim.loop import SimulationError
from sim.workloads.stream_consumers import StreamScenario
from sim.workloads.workload import Violation
from support.slices import seeds

SEEDS = seeds("PSDB_STREAM_SEEDS", 1, 2)
SEEDS_UNTIL_FOUND = 40


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS)
def test_events_reproduce_the_stored_data(seed: int) -> None:
    try:
        result = StreamScenario(seed).run()
    except Exception as error:
        pytest.fail(f"PSDB_SEED={seed}: {type(error).__name__}: {error}")
    assert result.events > 0


@pytest.mark.long
def test_seed_301_a_copy_takes_its_new_id_on_a_slow_disk() -> None:
    assert StreamScenario(301).run().events > 0


def without_waiting_for_decisions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ChangeStreamSource, "_settled", lambda _self, changes: changes)


def without_waiting_for_other_shards(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(MergedEvents, "_behind", lambda *_: [])


def with_what_is_moved(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(events, "_MOVES", ())


PLANTS = [without_waiting_for_decisions, without_waiting_for_other_shards, with_what_is_moved]


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("plant", PLANTS)
def test_a_removed_rule_is_detected(
    plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    with pytest.raises((Violation, SimulationError)):
        _run_seeds()


def _run_seeds() -> None:
    for seed in range(SEEDS_UNTIL_FOUND):
        StreamScenario(seed).run()
