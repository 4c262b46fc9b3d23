"""How much of the tests runs: `make test` takes a slice, `make test-all` the whole.

A slice has fewer seeds, examples and recorded cases, and no test marked `long`. It is the same each
time, so what it says of a change is about the change.
"""

from __future__ import annotations

import os

WHOLE = "PSDB_WHOLE" in os.environ
_EXAMPLES_MIN = 30


def size(quick: int, whole: int) -> int:
    """Choose the number for this run."""
    return whole if WHOLE else quick


def examples(whole: int) -> int:
    """Return how many examples hypothesis draws of so many."""
    return size(min(whole, max(_EXAMPLES_MIN, whole // 3)), whole)


def seeds(variable: str, quick: int, whole: int, first: int = 0) -> range:
    """Return the seeds of a simulation: PSDB_SEED alone, or as many as `variable` says."""
    if "PSDB_SEED" in os.environ:
        seed = int(os.environ["PSDB_SEED"])
        return range(seed, seed + 1)
    return range(first, first + int(os.environ.get(variable, size(quick, whole))))
