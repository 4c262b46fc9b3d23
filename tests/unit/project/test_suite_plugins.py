"""The suite's own machinery: the CPU budget and the summary of skipped suites."""

from __future__ import annotations

import os
import sys

import pytest

from support import budget
from support.scratch import remove_abandoned
from support.summary import skipped_suites


def test_fast_tests_are_within_the_budget() -> None:
    assert budget.violations({"a": 0.2, "b": budget.TEST_SECONDS_MAX}) == []


def test_a_slow_test_is_named() -> None:
    (violation,) = budget.violations({"fast": 0.1, "heavy": 6.0})
    assert violation.startswith("heavy took 6.0 s")


def test_many_fast_tests_can_exceed_the_total() -> None:
    (violation,) = budget.violations({str(number): 1.0 for number in range(1000)})
    assert violation.startswith("in total")


@pytest.mark.long
def test_an_overrun_is_reported_and_the_run_passes(tmp_path, capsys, monkeypatch) -> None:
    monkeypatch.setattr(budget, "TEST_SECONDS_MAX", -1)
    (tmp_path / "test_over_budget.py").write_text("def test_it(): pass")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    assert (
        pytest.main([str(tmp_path), "-c", os.devnull, "-p", "no:cacheprovider"], [budget.Budget()])
        == 0
    )
    assert "OVER BUDGET" in capsys.readouterr().out


def test_only_external_suites_are_reported_as_skipped() -> None:
    reasons = ["no IPv6 here", "no BSON corpus; set PSDB_SPEC_TESTS", "set PSDB_SPEC_TESTS to it"]
    assert skipped_suites(reasons) == ["driver specifications (set PSDB_SPEC_TESTS)"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the directory in memory")
def test_only_the_files_of_ended_runs_are_removed(tmp_path) -> None:
    kept = [f"psdb-{os.getpid()}-a", "psdb-readers-0"]
    for name in (*kept, f"psdb-{2**22 + 1}-b"):  # above the highest process id
        (tmp_path / name / "data").mkdir(parents=True)
    remove_abandoned(tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == kept
