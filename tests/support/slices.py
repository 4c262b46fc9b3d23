"""Test sizes: `make test` runs a fixed sample of the repetitions, `make test-all` all of them.

The sample has fewer seeds, examples and recorded cases, and omits tests marked `long`. It is the
same in every run, so a new failure points to the change under test.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Iterable
from typing import Any

import pytest

WHOLE = "PSDB_WHOLE" in os.environ
SLICES = 8
"""`--long-slice` divides the tests marked `long` into this many parts."""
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


def is_in_slice(test_id: str, seed: int) -> bool:
    """Return whether a long test is in a seed's slice. `SLICES` consecutive seeds cover all."""
    return zlib.crc32(test_id.encode()) % SLICES == seed % SLICES
