"""Replica sets under faults: Raft's invariants at every step, and the clients' histories.

Each seed is one run of `sim.workloads.replica_scenario`. Rerun a failing seed with PSDB_SEED=N, or
with full logs by `make replay ARGS="replica-sets --seed N --log"`.
"""

from __future__ import annotations

import pytest

from sim.workloads.linearizable import Operation, is_linearizable
from sim.workloads.replica_scenario import ReplicaScenario, run_seed
from support.slices import seeds

SEEDS = seeds("PSDB_REPLICA_SEEDS", 1, 4)


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_replica_set_keeps_its_guarantees(seed: int) -> None:
    try:
        result = run_seed(seed)
    except Exception as error:
        pytest.fail(f"PSDB_SEED={seed}: {type(error).__name__}: {error}")
    assert result.operations > 0
    assert result.elections > 1


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_seed_repeats_every_step() -> None:
    first = run_seed(38, seconds=15.0)
    assert run_seed(38, seconds=15.0, expected=first.checksums).trace == first.trace


def test_a_set_has_three_or_five_members() -> None:
    sizes = [len(ReplicaScenario(seed).nodes) for seed in range(20)]
    assert sorted(dict.fromkeys(sizes)) == [3, 5]


# -- the linearizability checker rejects invalid histories ---------------------------------------


def test_sequential_operations_are_linearizable() -> None:
    history = [
        Operation("write", 1, None, 0, 2),
        Operation("read", None, None, 1, 3),
        Operation("read", 1, None, 4, 5),
        Operation("cas", 2, 1, 5, 7),
        Operation("read", 2, None, 6, 8),
    ]
    assert is_linearizable(history)


def test_a_stale_read_is_not_linearizable() -> None:
    history = [Operation("write", 1, None, 0, 1), Operation("read", None, None, 2, 3)]
    assert not is_linearizable(history)


def test_a_reappearing_value_is_not_linearizable() -> None:
    history = [
        Operation("write", 1, None, 0, 1),
        Operation("write", 2, None, 2, 3),
        Operation("read", 2, None, 4, 5),
        Operation("read", 1, None, 6, 7),
    ]
    assert not is_linearizable(history)


def test_an_unanswered_write_may_take_effect_late_or_never() -> None:
    unanswered = Operation("write", 1, None, 0)
    assert is_linearizable([unanswered, Operation("read", None, None, 5, 6)])
    assert is_linearizable(
        [unanswered, Operation("read", None, None, 1, 2), Operation("read", 1, None, 5, 6)]
    )
    assert not is_linearizable(
        [unanswered, Operation("read", 1, None, 1, 2), Operation("read", None, None, 5, 6)]
    )
