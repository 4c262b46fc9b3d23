"""No acknowledged write is lost under power failures, partitions and stalled disks.

Each seed is one run of `sim.workloads.scenario`. Rerun a failing seed with PSDB_SEED=N, or with
full logs by `make replay ARGS="power-cut --seed N --log"`.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from psdb_base.errors import MongoError
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.middleware.writes import WriteLayers
from psdb_store.records.sessions import SessionTable
from sim.cluster import CannotStart, SimNode
from sim.loop import NonDeterminism
from sim.workloads.scenario import Scenario, run_seed
from sim.workloads.workload import Violation
from support.slices import sample, seeds

pytestmark = pytest.mark.long

FIRST = int(os.environ.get("PSDB_SIM_FIRST", "0"))
SEEDS = seeds("PSDB_SIM_SEEDS", 1, 4, FIRST)
SEEDS_UNTIL_FOUND = 40
ROOT = Path(__file__).resolve().parents[3]
first_run = cache(run_seed)


@pytest.mark.parametrize("seed", SEEDS)
def test_acknowledged_writes_survive_power_cuts(seed: int) -> None:
    try:
        result = first_run(seed)
    except Exception as error:
        pytest.fail(f"PSDB_SEED={seed}: {type(error).__name__}: {error}")
    assert result.operations > 0
    assert result.power_cuts > 0


# -- the same seed is the same run --------------------------------------------------------------


@pytest.mark.parametrize("seed", sample([2, 9]))
def test_a_seed_repeats_every_step(seed: int) -> None:
    first = first_run(seed)
    assert run_seed(seed, expected=first.checksums).trace == first.trace


@pytest.mark.long
def test_seeds_differ() -> None:
    assert first_run(15).trace != first_run(2).trace


@pytest.mark.long
def test_a_seed_is_the_same_run_in_every_process() -> None:
    code = "from sim.workloads.scenario import run_seed; print(run_seed(15).trace)"
    traces = []
    for hash_seed in ("1", "2"):
        env = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": f"{ROOT}/tests:{ROOT}"}
        done = subprocess.run(
            [sys.executable, "-c", code],
            capture_output=True,
            text=True,
            env=env,
            cwd=ROOT,
            check=True,
        )
        traces.append(done.stdout)
    assert traces == [f"{first_run(15).trace}\n"] * 2


def test_the_first_diverging_step_is_reported() -> None:
    first = first_run(15)
    other = Scenario(15, expected=first.checksums)
    other.plan.conditions.delay_seconds *= 1.001
    with pytest.raises(NonDeterminism, match="non-determinism detected at step"):
        other.run()


# -- planted faults -----------------------------------------------------------------------------
# Each fault breaks one guarantee, and some seed must detect it.


def no_fdatasync(node: SimNode) -> None:
    node.machine.disk.lies = lambda operation, path: operation == "fdatasync"


def no_journal_sync(node: SimNode) -> None:
    node.machine.disk.lies = lambda operation, path: (
        operation == "fdatasync" and "/journal/" in path
    )


def no_folder_sync(node: SimNode) -> None:
    node.machine.disk.lies = lambda operation, path: operation == "fsync_dir"


@contextlib.contextmanager
def reply_before_commit() -> Iterator[None]:
    with mock.patch.object(WriteLayers, "settled", lambda _steps, run: run):
        yield


@contextlib.contextmanager
def forget_statements() -> Iterator[None]:
    with mock.patch.object(SessionTable, "get", return_value=None):
        yield


@contextlib.contextmanager
def no_turns() -> Iterator[None]:
    async def take(turns: Any, lsid: bytes) -> None:
        turns._waiting[lsid] = deque()

    with (
        mock.patch.object(SessionCheckout, "take", take),
        mock.patch.object(SessionCheckout, "release", return_value=None),
    ):
        yield


def broken_seed(spoil: Callable[[SimNode], None] | None) -> str:
    """Return the error of the first seed that detects a planted fault, or an empty string."""
    for seed in range(SEEDS_UNTIL_FOUND):
        try:
            run_seed(seed, spoil=spoil)
        except (CannotStart, MongoError, Violation) as error:
            return str(error)
    return ""


@pytest.mark.parametrize("spoil", [no_fdatasync, no_journal_sync, no_folder_sync])
@pytest.mark.long
def test_a_disk_that_does_not_sync_is_detected(spoil: Callable[[SimNode], None]) -> None:
    assert broken_seed(spoil)


@pytest.mark.long
@pytest.mark.timeout(360)  # the search takes nearly a minute of CPU time
def test_a_reply_before_the_commit_is_detected() -> None:
    with reply_before_commit():
        assert broken_seed(None)


@pytest.mark.long
def test_a_server_that_forgets_statements_is_detected() -> None:
    with forget_statements():
        assert broken_seed(None)


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_retries_without_session_checkout_are_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{__name__}.SEEDS_UNTIL_FOUND", 500)
    with no_turns():
        assert broken_seed(None)
