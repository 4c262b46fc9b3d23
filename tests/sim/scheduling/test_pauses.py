"""The guarantees under faults when every write counts as large and every pause point pauses.

The workloads use small documents, which otherwise never reach sliced writes or pauses.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from psdb_base.scheduling import pausing
from psdb_shardsvr.replication.consensus import storage_queue
from psdb_shardsvr.writes import units
from psdb_store.log import applier, log_writer, segment_reader
from psdb_store.records.change_set import ChangeSet
from psdb_store.write_unit import WriteUnit
from sim.workloads import sharded
from sim.workloads.replica_scenario import run_seed
from sim.workloads.transaction_workload import TransactionScenario
from support.slices import seeds
from support.thresholds import holders

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SEEDS = seeds("PSDB_PAUSE_SEEDS", 1, 2)
_WRITERS = (
    "psdb_base.encoding.bson_codec",
    "psdb_shardsvr.fast_path.commands",
    "psdb_shardsvr.migration",
    "psdb_shardsvr.writes",
    "psdb_store.log.applier",
    "psdb_store.records.rows",
    "psdb_store.transactions",
)


@pytest.fixture(autouse=True)
def _everything_is_large(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    for module in holders("psdb_base.scheduling.pausing.LARGE_BYTES"):
        if module.__name__.startswith(_WRITERS):
            monkeypatch.setattr(module, "LARGE_BYTES", 1)
    monkeypatch.setattr(units, "fitting", lambda sizes: min(1, len(sizes)))
    for module in (log_writer, segment_reader, storage_queue):  # some lines, but not all
        monkeypatch.setattr(module, "LONG_LINE_BYTES", 150 if module is log_writer else 450)
    monkeypatch.setattr(applier, "LARGE_ENTRY_BYTES", 450)
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 1)
    monkeypatch.setattr(pausing.LargeDocuments, "seen", True)
    apply, applied = WriteUnit.apply, []

    def counting_apply(unit: WriteUnit, changes: ChangeSet) -> None:
        apply(unit, changes)
        applied.append(changes.is_large)

    monkeypatch.setattr(WriteUnit, "apply", counting_apply)
    yield
    assert sum(applied) > 5, "the workload did not reach the sliced writes"


@pytest.mark.parametrize("seed", SEEDS)
def test_transfers_are_atomic(seed: int) -> None:
    assert TransactionScenario(seed, seconds=15.0).run().operations > 10


@pytest.mark.parametrize("seed", SEEDS)
def test_a_replica_set_keeps_its_guarantees(seed: int) -> None:
    assert run_seed(seed).operations > 0


@pytest.mark.parametrize("seed", seeds("PSDB_PAUSE_SEEDS", 1, 1))
def test_a_sharded_cluster_keeps_its_guarantees(seed: int) -> None:
    assert sharded.run_seed(seed).operations > 0
