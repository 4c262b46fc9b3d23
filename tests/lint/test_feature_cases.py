"""Every operator, stage and kind of index is timed by `bench/features.py`."""

from __future__ import annotations

import runpy

from psdb_store.indexes.kinds import KINDS
from support.sources import ROOT


def test_every_row_of_the_tables_has_a_case(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "bench")
    coverage = runpy.run_path(str(ROOT / "bench/stall_cases/coverage.py"))
    cases = runpy.run_path(str(ROOT / "bench/feature_cases.py"))
    rows = {
        (table, name)
        for table, names in {**coverage["TABLES"], "index": KINDS}.items()
        for name in names
        if table != "command" and not name.startswith("$_")
    }
    exempt = {*coverage["EXEMPT"], *(("stage", name) for name in cases["EXEMPT"])}
    assert cases["CASES"].keys() == rows - exempt
