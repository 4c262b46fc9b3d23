"""The slices of `.ci/run` together run every test and every check."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import Counter

import pytest

from support.selection import SLICES
from support.sources import ROOT

# Collecting takes long, so one process applies every option to one collection.
COLLECT = """
import json, sys, pytest
from types import SimpleNamespace
from support import selection

class Parts:
    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, items):
        def part(short=False, slice=None):
            config = SimpleNamespace(option=SimpleNamespace(short=short, slice=slice))
            return [item.nodeid for item in selection.select(config, items)]

        slices = [part(slice=number + 1) for number in range(selection.SLICES)]
        with open(sys.argv[1], "w") as file:
            json.dump([[item.nodeid for item in items], part(short=True), slices], file)
        return (yield)

sys.exit(pytest.main(["--collect-only", "-qq", *sys.argv[2:]], [Parts()]))
"""


@pytest.mark.timeout(600)
@pytest.mark.sweep
@pytest.mark.parametrize("paths", [["tests/e2e/formats"], []], ids=["formats", "everything"])
def test_each_test_is_short_or_in_one_slice(tmp_path, paths):
    command = [sys.executable, "-c", COLLECT, str(tmp_path / "parts"), *paths]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests")}
    subprocess.run(command, cwd=ROOT, env=environment, check=True)
    collected, short, slices = json.loads((tmp_path / "parts").read_text())
    assert short
    assert Counter(short + [test for part in slices for test in part]) == Counter(collected)
    assert max(map(len, slices)) <= 2 * min(map(len, slices))


@pytest.fixture
def run_ci(tmp_path):
    """Return a function that runs `.ci/run`, and returns the arguments of each `make`."""
    for name in ("make", "jq", "chromium"):
        (tmp_path / name).write_text('#!/bin/sh\necho "make $*"\n')
        (tmp_path / name).chmod(0o755)

    def run(*arguments):
        environment = os.environ | {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}"}
        output = subprocess.check_output([ROOT / ".ci/run", *arguments], env=environment, text=True)
        return [line.split()[1:] for line in output.splitlines() if line.startswith("make ")]

    return run


def test_the_runs_together_have_every_slice_and_every_check(run_ci):
    runs = [run_ci(str(number)) for number in range(1, SLICES + 1)]
    targets = [{word for call in calls for word in call} for calls in runs]
    every_run = {"install", "lint", "test", "test-smoke", "test-slice", "docs"}
    rotating = {"test-lowest", "test-dataframes", "parity"}
    assert set.intersection(*targets) >= every_run
    assert set.union(*targets) >= rotating
    assert all(len(rotating & one) == 1 for one in targets)
    for number, calls in enumerate(runs, 1):
        assert ["test-slice", f"SLICE={number}"] in calls
    assert {word for call in run_ci("all") for word in call} >= {
        "lint",
        "test-all",
        "docs",
    } | rotating


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="not a Git checkout")
def test_the_commit_selects_a_slice(run_ci):
    number = subprocess.check_output([ROOT / ".ci/run", "which"], text=True).strip()
    assert run_ci() == run_ci(number)


@pytest.mark.parametrize("argument", ["0", str(SLICES + 1), "lint"])
def test_an_unknown_slice_is_refused(run_ci, argument):
    with pytest.raises(subprocess.CalledProcessError):
        run_ci(argument)
