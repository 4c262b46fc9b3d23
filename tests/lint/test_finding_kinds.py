"""Every kind of finding has a test of its remedy, and a row in the diagnostics reference."""

from __future__ import annotations

import re
from pathlib import Path

from e2e.clients import test_remedies as with_processes
from e2e.hosting.test_replaced_package import test_a_replaced_library_needs_a_restart as restart
from psdb_server.diagnostics.findings import Kind
from sim.hosts import test_remedies as simulated

ROOT = Path(__file__).parents[2]


def test_every_kind_has_a_test_of_its_remedy():
    names = vars(with_processes) | vars(simulated)
    tests = [restart, *(test for name, test in names.items() if name.startswith("test_"))]
    assert {kind for test in tests for kind in test.kinds} == set(Kind)


def test_every_kind_is_documented():
    page = (ROOT / "docs/reference/diagnostics.md").read_text()
    assert [kind for kind in Kind if f"`{kind}`" not in page] == []


def test_no_finding_has_an_undeclared_kind():
    for package in ("configsvr", "lib", "psdb", "router", "shardsvr"):
        for path in (ROOT / package).rglob("*.py"):
            assert not re.search(r'\bFinding\(\s*(kind=)?f?"', path.read_text()), path
