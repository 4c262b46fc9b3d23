"""The checkers detect each planted fault.

CI plants a sample that PSDB_PLANTED_SEED selects, and `make soak` plants all faults.
"""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from sim.planted import protocol, storage
from sim.planted.hook import patched
from sim.planted.known_bugs import SHOWN_BY
from sim.planted.run import find_apart
from sim.planted.table import FAULTS

SAMPLE_SIZE = 3
SEED = int(os.environ.get("PSDB_PLANTED_SEED", "0"))
QUICK = [
    fault.name
    for fault in FAULTS
    if {"hosts", "interleavings", "operations", "reads", "sim", "topologies"}.isdisjoint(
        fault.finders
    )
    and fault.finders != ("transactions",)
]
SAMPLE = random.Random(SEED).sample(QUICK, SAMPLE_SIZE)


def test_every_patch_fits_the_sources() -> None:
    for fault in FAULTS:
        for module in dict.fromkeys(module for module, _, _ in fault.patches):
            ours = [(old, new) for name, old, new in fault.patches if name == module]
            compile(patched(module, ours), module, "exec")


def test_names_are_unique() -> None:
    names = [fault.name for fault in FAULTS]
    assert len(set(names)) == len(names) >= 30


def test_each_known_bug_has_evidence() -> None:
    planted = {fault.name for fault in FAULTS}
    for bug, shown_by in SHOWN_BY.items():
        assert shown_by, bug
        for one in shown_by:
            file, _, test = one.partition("::")
            if test:
                text = (Path(__file__).parents[2] / file).read_text(encoding="utf-8")
                assert f"def {test}(" in text, one
            else:
                assert one in planted, one


@pytest.mark.long
@pytest.mark.parametrize(
    "name", sorted({*SAMPLE, *(fault.name for fault in (*storage.FAULTS, *protocol.FAULTS))})
)
def test_a_planted_fault_is_detected(name: str) -> None:
    code, text = find_apart(name)
    assert code == 0, text


@pytest.mark.soak
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("name", [fault.name for fault in FAULTS])
def test_all_planted_faults_are_detected(name: str) -> None:
    code, text = find_apart(name, 3000.0)
    assert code == 0, text


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", [one.name for one in FAULTS if "transactions" in one.finders])
def test_seeds_detect_a_removed_transaction_rule(name: str) -> None:
    code, text = find_apart(name, 800.0, "transactions")
    assert code == 0, text
