"""Test modules import no other test modules. What they share belongs in `tests/support`."""

from __future__ import annotations

import ast
import re

from support.sources import ROOT

TESTS = ROOT / "tests"
INSPECTS_TESTS = {
    "lint/test_finding_kinds.py",  # reads their decorators
    "unit/aggregation/test_agg_clusters.py",  # repeats their cases on clusters
}
"""The modules whose input is the other tests themselves."""


def imports_a_test(source):
    return any(
        re.search(r"\btest_", f"{getattr(node, 'module', '')}.{alias.name}")
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
    )


def test_every_form_of_import_is_recognized():
    forms = ("import a.test_b", "from a import test_b", "def f():\n from .test_b import c")
    assert all(map(imports_a_test, forms))
    assert not imports_a_test("from psdb import pytest_plugin")


def test_no_test_module_is_imported():
    found = [path for path in TESTS.rglob("*.py") if imports_a_test(path.read_bytes())]
    assert {path.relative_to(TESTS).as_posix() for path in found} == INSPECTS_TESTS
