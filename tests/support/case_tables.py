"""Access to the rows of table-driven unit tests, to count them and to rerun them on a server."""

from __future__ import annotations

import importlib.util
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, Final

TESTS: Final = Path(__file__).resolve().parents[1] / "unit"
LEAST_FIELDS: Final = 3
"""A case has at least an input, an operation and an expected result."""


def modules(directory: str) -> Iterator[ModuleType]:
    """Import the test modules of a directory under tests/unit."""
    for path in sorted((TESTS / directory).glob("test_*.py")):
        name = f"case_tables_{directory}_{path.stem}"
        spec = importlib.util.spec_from_file_location(name, path)
        assert spec is not None
        assert spec.loader is not None
        module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        yield module


def rows(module: ModuleType) -> Iterator[tuple[str, Any]]:
    """Yield (test name, row) for each parameter row of a module's tests."""
    for name, test in list(vars(module).items()):
        if not name.startswith("test_") or not callable(test):
            continue
        for mark in getattr(test, "pytestmark", ()):
            if mark.name != "parametrize":
                continue
            for values in mark.args[1]:
                row = getattr(values, "values", values)
                if callable(row):
                    row = values
                if type(row) is tuple and len(row) == 1:
                    row = row[0]
                yield name, row


def is_case(row: Any) -> bool:
    """Return whether a row is a complete case rather than a single parameter value."""
    return (type(row) is tuple and len(row) >= LEAST_FIELDS) or hasattr(row, "page")
