"""The values that a batch contributes to the result of `distinct`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from psdb_query.columnar.column import ARRAY, DATE, MISSING, NUMBERS, OBJECT_ID, Column
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import distinct_values, flattened
from psdb_query.context import Collation

_WITHOUT_TEXT: Final = NUMBERS | {DATE, MISSING, OBJECT_ID}


def values_in(documents: Column, parts: Sequence[str], collation: Collation | None) -> list[Any]:
    """Return the values at a path in order of first appearance. Equal ones may recur.

    With a collation, an array may hold only values without text, because its order does not decide
    between equal strings.
    """
    require(not any(part.isdigit() for part in parts[1:]))
    values, has_arrays = documents, False
    for name in parts:
        if ARRAY in values.kinds:
            values, _ = flattened(values)
        values = values.field(name)
        has_arrays = has_arrays or ARRAY in values.kinds
    if ARRAY in values.kinds:
        values, _ = flattened(values)
    require(collation is None or not has_arrays or values.kinds <= _WITHOUT_TEXT)
    return distinct_values(values.take(values.tags != MISSING))[1]
