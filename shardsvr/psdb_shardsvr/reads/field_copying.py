"""The fast path of `find` projections that only keep or drop fields, for large results."""

from __future__ import annotations

from typing import Final

from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_query import columnar
from psdb_query.projection import Projection
from psdb_shardsvr.planning import Query
from psdb_shardsvr.planning.stages.column_scan import may_vectorize
from psdb_store.records.record import NOT_PLAIN, Record

_RECORDS_MIN: Final = 200
_RECORDS_MAX: Final = 2048
_BYTES_MAX: Final = 4 * 1024 * 1024


class FieldCopier:
    """Projects the BSON of many records at once, without decoding it.

    Attributes:
        step: How many records to pass at a time. Long steps spread the fixed cost of NumPy calls.
    """

    def __init__(self, projection: Projection, record_bytes: int) -> None:
        self._projection = projection
        self.step = max(YIELD_DOCUMENTS, min(_RECORDS_MAX, YIELD_BYTES // record_bytes))

    @staticmethod
    def of(query: Query) -> FieldCopier | None:
        if query.projection is None or not may_vectorize(query):
            return None
        collection = query.collection
        return FieldCopier(query.projection, collection.data_size_bytes // collection.count)

    def copy(self, records: list[Record]) -> list[bytes] | None:
        """Return the projected documents, or None if the records must be decoded."""
        if len(records) < _RECORDS_MIN or not has_numpy():
            return None
        selection, copied = columnar.bson_projection.selection_of(self._projection), None
        raws = [record.raw for record in records if record.doc is not NOT_PLAIN]
        if (
            selection is not None
            and len(raws) == len(records)
            and sum(map(len, raws)) <= _BYTES_MAX
        ):
            including = self._projection.kind == "inclusion"
            copied = columnar.fallback.attempt(
                columnar.bson_projection.project, raws, selection, including=including
            )
        if copied is None:
            self.step = YIELD_DOCUMENTS
        return copied
