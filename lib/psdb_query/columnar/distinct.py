"""The values that a batch contributes to the result of `distinct`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from psdb_query.columnar.column import ARRAY, MISSING, Column
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import distinct_values, flattened
from psdb_query.context import Collation


def values_in(documents: Column, parts: Sequence[str], collation: Collation | None) -> list[Any]:
    """Return the values at a path in order of first appearance. Equal ones may recur.

    With a collation, arrays are unsupported: their order does not decide between equal elements.
    """
    require(not any(part.isdigit() for part in parts[1:]))
    values = documents
    for name in parts:
        if ARRAY in values.kinds:
            values, _ = flattened(values)
        values = values.field(name)
        require(collation is None or ARRAY not in values.kinds)
    if ARRAY in values.kinds:
        values, _ = flattened(values)
    return distinct_values(values.take(values.tags != MISSING))[1]
