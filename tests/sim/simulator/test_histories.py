"""The snapshot isolation checker detects forbidden anomalies and counts write skew."""

from __future__ import annotations

from typing import Any

import pytest

from sim.workloads.histories import Appends, check
from sim.workloads.transaction_workload import TransactionScenario
from sim.workloads.workload import Violation


def one(name: str, *steps: tuple[str, Any], committed: bool | None = True) -> Appends:
    """Build a transaction from appends (list, value) and reads (list, contents)."""
    found = Appends(name, committed=committed)
    for key, what in steps:
        if type(what) is str:
            found.appended.append((key, what))
        else:
            found.note_read(key, what)
    return found


FORBIDDEN = {
    "an update is lost": (
        [one("a", ("x", []), ("x", "1")), one("b", ("x", []), ("x", "2"))],
        {"x": ["1", "2"]},
    ),
    "two write in two orders (G0)": (
        [one("a", ("x", "1"), ("y", "1y")), one("b", ("x", "2"), ("y", "2y"))],
        {"x": ["1", "2"], "y": ["2y", "1y"]},
    ),
    "an aborted value is read (G1a)": (
        [one("a", ("x", "1"), committed=False), one("b", ("x", ["1"]))],
        {"x": []},
    ),
    "an aborted value stays (G1a)": ([one("a", ("x", "1"), committed=False)], {"x": ["1"]}),
    "the middle of one is read (G1b)": (
        [one("a", ("x", "1"), ("x", "2")), one("b", ("x", ["1"]))],
        {"x": ["1", "2"]},
    ),
    "each reads the other (G1c)": (
        [one("a", ("x", "1"), ("y", ["2"])), one("b", ("y", "2"), ("x", ["1"]))],
        {"x": ["1"], "y": ["2"]},
    ),
    "half of one is read (G-single)": (
        [one("a", ("x", "1"), ("y", "2")), one("b", ("x", ["1"]), ("y", []))],
        {"x": ["1"], "y": ["2"]},
    ),
    "two readers see two writers in two orders": (
        [
            one("a", ("x", "1")),
            one("b", ("y", "2")),
            one("c", ("x", ["1"]), ("y", [])),
            one("d", ("x", []), ("y", ["2"])),
        ],
        {"x": ["1"], "y": ["2"]},
    ),
    "half of one is there": ([one("a", ("x", "1"), ("y", "2"), committed=None)], {"x": ["1"]}),
    "an acknowledged one is lost": ([one("a", ("x", "1"))], {}),
}


@pytest.mark.parametrize(("history", "lists"), FORBIDDEN.values(), ids=FORBIDDEN)
def test_forbidden_anomalies_are_detected(
    history: list[Appends], lists: dict[str, list[str]]
) -> None:
    with pytest.raises(Violation):
        check(history, lists)


def test_write_skew_is_allowed_and_counted() -> None:
    history = [
        one("a", ("x", []), ("y", "1")),
        one("b", ("y", []), ("x", "2")),
        one("c", ("x", ["2"]), ("y", ["1"])),
        one("d", ("x", "3"), committed=False),
    ]
    assert check(history, {"x": ["2"], "y": ["1"]}) == 2


@pytest.mark.long
@pytest.mark.timeout(300)
def test_write_skew_happens() -> None:
    """Otherwise the workload would have too little concurrency to expose forbidden anomalies."""
    scenario = TransactionScenario(0, seconds=15.0)
    scenario.run()
    assert scenario.appending[0].skewed
