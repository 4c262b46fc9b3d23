"""The examples that Hypothesis generates do not depend on which tests ran earlier."""

import importlib
import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

pytestmark = pytest.mark.long


def drawn():
    found = []

    @settings(max_examples=200)
    @given(st.integers())
    def note(number):
        found.append(number)

    note()
    return found


@pytest.mark.skipif(not settings().derandomize, reason="a soak draws other examples each time")
def test_an_import_changes_no_example(tmp_path, monkeypatch):
    before = drawn()
    (tmp_path / "many_numbers.py").write_text(f"NUMBERS = {list(range(10**6, 10**6 + 500))}")
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("many_numbers")
    try:
        assert drawn() == before
    finally:
        del sys.modules["many_numbers"]
