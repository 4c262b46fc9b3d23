"""The verdict of the runner of MongoDB's tests, and its files of reasons."""

import pytest

from jstests.gaps import REASONS, Comparison, read_reasons


def test_the_files_of_reasons_are_well_formed():
    tests = [test for path in REASONS.glob("*.txt") for test in read_reasons(path)]
    assert {test.rpartition(".")[2] for test in tests} == {"js"}


@pytest.mark.parametrize("line", ["a.js missing: not implemented", "a.js plan", "a.js plan: "])
def test_a_reason_needs_a_known_kind_and_an_explanation(tmp_path, line):
    (path := tmp_path / "suite.txt").write_text(line)
    with pytest.raises(ValueError, match="an explanation"):
        read_reasons(path)


def test_every_gap_counts_and_needs_a_reason():
    comparison = Comparison(5, {"a", "b"}, {"c", "d"}, {"a": "bug", "c": "plan"}, {"e"})
    assert comparison.unexplained == ["d"]
    assert comparison.report().split("\n  ") == [
        "2 of 4 pass (50.0%), and 1 fail on both",
        "gaps of the kind 'plan': 1",
        "passes, so its reason is obsolete: a",
        "timed out on MongoDB, and may be a gap: e",
        "gap without a reason: d",
    ]
