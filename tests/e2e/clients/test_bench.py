"""`bench/against.py`: detects regressions without false alarms."""

from __future__ import annotations

import random
from pathlib import Path
from types import ModuleType

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture
def against(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    monkeypatch.syspath_prepend(str(ROOT / "bench"))
    import against

    return against


def rounds(seed: int, factor: float) -> tuple[list[float], list[float]]:
    """Generate measurements with drift and occasional outliers."""
    rng = random.Random(seed)
    old, new = [], []
    for number in range(60):
        load = 100 + number / 2
        for side, times in ((old, 1.0), (new, factor)):
            side.append(load * times * rng.gauss(1, 0.03) * rng.choice([1] * 19 + [5]))
    return old, new


def test_a_regression_is_reported_and_noise_is_not(
    against: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(against, "DRAWS", 400)
    verdicts = {
        factor: [against.ratio_of(*rounds(seed, factor)).verdict for seed in range(40)]
        for factor in (0.8, 1.0, 1.25)
    }
    assert verdicts[0.8].count("faster") == 40
    assert verdicts[1.0].count("no difference shown") >= 38
    assert verdicts[1.25].count("slower") == 40


def test_two_work_trees_are_measured(
    against: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(against, "OPERATIONS", dict.fromkeys(against.OPERATIONS, 1))
    found = against.compare(ROOT, ROOT, rounds=3)
    assert list(found) == ["ping", "find_one", "insert_one", "update_one", "insert_many"]
    assert all(ratio["latency"].value > 0 for ratio in found.values())
    assert "new/old of 3 rounds" in capsys.readouterr().out
