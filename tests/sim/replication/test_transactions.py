"""Transactions on a replica set under faults: consistent snapshots and atomic transfers.

Rerun a failing seed with PSDB_SEED=N, or with full logs by `make replay ARGS="transactions --seed N
--log"`.
"""

from __future__ import annotations

import pytest

from psdb_store.records.read_view import ReadView
from sim.workloads.transaction_workload import TransactionScenario
from sim.workloads.workload import Violation
from support.slices import seeds

pytestmark = pytest.mark.long

SEEDS = seeds("PSDB_TRANSACTION_SEEDS", 1, 3)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS)
def test_transfers_are_atomic(seed: int) -> None:
    try:
        result = TransactionScenario(seed, seconds=30.0).run()
    except Exception as error:
        pytest.fail(f"PSDB_SEED={seed}: {type(error).__name__}: {error}")
    assert result.operations > 20


def test_a_lost_update_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the check that a record is unchanged since the snapshot, the balances are wrong."""
    monkeypatch.setattr(ReadView, "latest_for_write", lambda view, c, rid: c.records[rid])
    with pytest.raises(Violation, match=r"total|not whole|lost"):
        run_some()


def run_some() -> None:
    for seed in range(3):
        TransactionScenario(seed, seconds=15.0).run()
