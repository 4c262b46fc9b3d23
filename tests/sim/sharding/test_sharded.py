"""Seeded simulations of sharded clusters, and planted faults that they must detect.

Rerun a failing seed with PSDB_SEED=N, or with full logs by `make replay ARGS="sharded --seed N
--log"`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from psdb_shardsvr.migration import outcomes
from psdb_shardsvr.migration.donor import MigrationSource
from psdb_shardsvr.migration.range_deletion import Readers
from psdb_shardsvr.sharding.shard_filter import ShardFilter
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.transactions.two_phase_commit import CommitCoordinators
from sim.loop import SimulationError
from sim.workloads.ambushed_commits import AmbushedCommits
from sim.workloads.linearizable import Undecided
from sim.workloads.sharded import run_seed
from sim.workloads.workload import Violation
from support.slices import seeds

SEEDS = seeds("PSDB_SHARDED_SEEDS", 1, 4)
SEEDS_UNTIL_FOUND = 40


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_sharded_cluster_keeps_its_guarantees(seed: int) -> None:
    try:
        result = run_seed(seed)
    except Exception as error:
        pytest.fail(f"PSDB_SEED={seed}: {type(error).__name__}: {error}")
    assert result.operations > 0
    assert result.scans > 0


@pytest.mark.timeout(300)
@pytest.mark.long  # test_interleavings.py covers two-phase commit in `make test`
@pytest.mark.parametrize("seed", SEEDS)
def test_cross_shard_transfers_are_atomic(seed: int) -> None:
    """Every snapshot shows the same total and no partial transfer."""
    try:
        result = AmbushedCommits(seed).run()
    except Exception as error:
        pytest.fail(f"PSDB_SEED={seed}: {type(error).__name__}: {error}")
    assert result.operations > 0


@pytest.mark.soak
@pytest.mark.timeout(300)
def test_a_seed_repeats_every_step() -> None:
    first = run_seed(2)
    assert run_seed(2, expected=first.checksums).trace == first.trace


async def _nothing(*_args: Any, **_more: Any) -> None:
    """Replace a step that the planted fault omits."""


def without_versions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ShardVersionCheck, "mismatch", lambda *_: None)


def without_guard(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ShardFilter, "hides_nothing", True)


def without_waiting_for_readers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Readers, "has_readers", lambda *_: False)


def without_catching_up(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(MigrationSource, "_send_changes", _nothing)


def with_a_fence_that_says_aborted(patch: pytest.MonkeyPatch) -> None:
    async def aborted(*_: Any) -> str:
        return "aborted"

    patch.setattr(outcomes, "fence", aborted)


def without_recovery(patch: pytest.MonkeyPatch) -> None:
    patch.setattr("psdb_shardsvr.migration.recovery.resume", lambda _migrations: None)
    patch.setattr(CommitCoordinators, "resume", lambda _self: None)


PLANTS = [
    without_versions,
    without_guard,
    without_waiting_for_readers,
    without_catching_up,
    with_a_fence_that_says_aborted,
    without_recovery,
]


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("plant", PLANTS)
def test_a_planted_fault_is_detected(
    plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    with pytest.raises((Violation, SimulationError, Undecided)):
        _run_seeds()


def _run_seeds() -> None:
    for seed in range(SEEDS_UNTIL_FOUND):
        run_seed(seed)
