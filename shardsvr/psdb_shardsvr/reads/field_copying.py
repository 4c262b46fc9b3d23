"""The fast path of `find` projections that only keep or drop fields, for large results."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from psdb_base.limits import YIELD_BYTES
from psdb_query.projection import Projection
from psdb_shardsvr.planning import Query
from psdb_shardsvr.planning.stages.column_scan import may_vectorize
from psdb_store.records.record import Record

CopyFields: TypeAlias = Callable[[list[Record]], list[bytes] | None]
"""Projects the BSON of records without decoding it. None means that they must be decoded."""

_RECORDS_MIN: Final = 200
_RECORDS_MAX: Final = 2048
_BYTES_MAX: Final = 4 * YIELD_BYTES


def field_copier(query: Query) -> CopyFields | None:
    if query.projection is None or not may_vectorize(query):
        return None
    return partial(_copy_fields, query.projection)


def step_after(copied: list[Record]) -> int:
    """Return how many records to copy next. Long steps spread the fixed cost of NumPy calls."""
    return max(_RECORDS_MIN, min(_RECORDS_MAX, YIELD_BYTES // len(copied[0].raw)))


def _copy_fields(projection: Projection, records: list[Record]) -> list[bytes] | None:
    if len(records) < _RECORDS_MIN or not all([record.is_plain for record in records]):  # noqa: C419
        return None
    from psdb_query.columnar.bson_projection import project, selection_of
    from psdb_query.columnar.fallback import attempt

    selection, raws = selection_of(projection), [record.raw for record in records]
    if selection is None or sum(map(len, raws)) > _BYTES_MAX:
        return None
    return attempt(project, raws, selection, including=projection.kind == "inclusion")
