"""Minimum numbers of table-driven cases, so that tables cannot be dropped unnoticed."""

from __future__ import annotations

import pytest

from support.case_tables import is_case, modules, rows

pytestmark = pytest.mark.long


def count(directory: str) -> int:
    return sum(is_case(row) for module in modules(directory) for _name, row in rows(module))


def test_cases_of_the_query_language() -> None:
    assert count("query") >= 2500


def test_cases_of_aggregation() -> None:
    assert count("aggregation") >= 800
