"""Test sizes: `make test` runs a fixed sample of the repetitions, `make test-all` all of them.

The sample has fewer seeds, examples and recorded cases. It is the same in every run, so a new
failure points to the change under test.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any

import pytest

WHOLE = "PSDB_WHOLE" in os.environ
EXPLORER_SHARE = int(os.environ.get("PSDB_EXPLORER_SHARE", "0"))
"""Selects the cases of the explorers that their tests run. The nightly workflow varies it."""
_EXAMPLES_MIN = 20


def size(quick: int, whole: int) -> int:
    """Return `whole` under `make test-all`, and `quick` otherwise."""
    return whole if WHOLE else quick


def examples(whole: int) -> int:
    """Return the number of Hypothesis examples for a test whose full count is `whole`."""
    return size(min(whole, max(_EXAMPLES_MIN, whole // 5)), whole)


def long(*values: Any, **options: Any) -> Any:
    """Return a test parameter that `make test` omits."""
    return pytest.param(*values, marks=pytest.mark.long, **options)


def sample(values: Iterable[Any], count: int = 1) -> list[Any]:
    """Return test parameters of which `make test` runs only the first `count`."""
    return [value if index < count else long(value) for index, value in enumerate(values)]


def seeds(variable: str, quick: int, whole: int, first: int = 0) -> list[Any]:
    """Return the seeds of a simulation as test parameters.

    PSDB_SEED selects a single seed, and the environment variable `variable` sets their number.
    """
    if "PSDB_SEED" in os.environ:
        return [int(os.environ["PSDB_SEED"])]
    if variable in os.environ:
        quick = whole = int(os.environ[variable])
    return sample(range(first, first + whole), quick)
