"""The values that a batch contributes to the result of `distinct`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from psdb_query.columnar.column import ARRAY, MISSING, Column
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import distinct_values, flattened


def values_in(documents: Column, parts: Sequence[str]) -> list[Any]:
    """Return the values at a path in order of first appearance. Equal ones may recur."""
    require(not any(part.isdigit() for part in parts[1:]))
    values = documents
    for name in parts:
        if ARRAY in values.kinds:
            values, _ = flattened(values)
        values = values.field(name)
    if ARRAY in values.kinds:
        values, _ = flattened(values)
    return distinct_values(values.take(values.tags != MISSING))[1]
