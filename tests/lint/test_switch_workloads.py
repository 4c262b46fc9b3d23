"""Every optimization has a workload that measures its gain."""

from __future__ import annotations

import runpy

from psdb_server.optimizations import SWITCHES
from support.sources import ROOT


def test_every_switch_has_a_workload():
    assert runpy.run_path(str(ROOT / "bench/switch_cases.py"))["CASES"].keys() == set(SWITCHES)
