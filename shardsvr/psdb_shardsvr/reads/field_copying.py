"""The fast path of `find` projections for large results, which works on their BSON."""

from __future__ import annotations

from typing import Final

from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_query import columnar
from psdb_query.projection import Projection
from psdb_query.projections import tree
from psdb_shardsvr.planning import Query
from psdb_shardsvr.planning.stages.column_scan import may_vectorize
from psdb_store import columns
from psdb_store.records.record import NOT_PLAIN, Record

_RECORDS_MIN: Final = 200
_RECORDS_MAX: Final = 2048
_LARGE_RECORDS_MIN: Final = 32
_LARGE_BYTES_MIN: Final = 256 * 1024
"""Fewer than `_RECORDS_MIN` records repay the fixed costs if they have this many bytes."""
_DOTTED_BYTES_MIN: Final = 24 * 1024
"""The same for dotted paths, on which even a small document can have many values."""
_BYTES_MAX: Final = 4 * 1024 * 1024


class FieldCopier:
    """Projects the BSON of many records at once, without decoding it.

    Attributes:
        step: How many records to pass at a time. Long steps spread the fixed cost of NumPy calls.
    """

    def __init__(self, query: Query, projection: Projection, record_bytes: int) -> None:
        self._query = query
        self._projection = projection
        self._has_copied = False
        self.step = max(1, min(_RECORDS_MAX, YIELD_BYTES // record_bytes))

    @staticmethod
    def of(query: Query) -> FieldCopier | None:
        collection, projection = query.collection, query.projection
        if projection is None or not query.filter.context.vectorized or collection.virtual:
            return None
        size = collection.data_size_bytes
        if not may_vectorize(query) and size < _bytes_min(projection):
            return None
        return FieldCopier(query, projection, size // collection.count)

    def copy(self, records: list[Record]) -> list[bytes] | None:
        """Return the projected documents, or None if the records must be decoded."""
        # The short last step of a dotted projection would cost more than all others, if decoded.
        is_rest = self._has_copied and _is_dotted(self._projection) and records
        if not (is_rest or _is_worthwhile(self._projection, records)):
            return None
        copied = _copied(self._projection, records)
        self._has_copied = copied is not None
        if copied is None and self._projection.added and len(records) >= _RECORDS_MIN:
            copied = columnar.fallback.attempt(self._compute, records)
        if copied is None:
            self.step = YIELD_DOCUMENTS
        return copied

    def _compute(self, records: list[Record]) -> list[bytes] | None:
        query = self._query
        if self._projection.needs_meta:
            return None
        batch = columns.reader.ColumnReader(query.state).batch_of(records)
        return columnar.pipeline.projected(self._projection, batch, query.env)


def copy_fields(projection: Projection, records: list[Record]) -> list[bytes] | None:
    """Apply a projection that only keeps or drops fields, if the records repay vectorizing."""
    return _copied(projection, records) if _is_worthwhile(projection, records) else None


def _copied(projection: Projection, records: list[Record]) -> list[bytes] | None:
    if projection.added:
        return None
    selection = columnar.bson_projection.selection_of(projection)
    raws = [record.raw for record in records if record.doc is not NOT_PLAIN]
    if selection is None or len(raws) < len(records) or sum(map(len, raws)) > _BYTES_MAX:
        return None
    including = projection.kind == "inclusion"
    return columnar.fallback.attempt(
        columnar.bson_projection.project, raws, selection, including=including
    )


def _is_worthwhile(projection: Projection, records: list[Record]) -> bool:
    if len(records) < _RECORDS_MIN:
        size = sum([len(record.raw) for record in records])
        if size < _bytes_min(projection):
            return False
        if len(records) < _LARGE_RECORDS_MIN and not (
            size >= _LARGE_BYTES_MIN and _is_dotted(projection)
        ):
            return False
    return has_numpy()


def _bytes_min(projection: Projection) -> int:
    return _DOTTED_BYTES_MIN if _is_dotted(projection) else _LARGE_BYTES_MIN


def _is_dotted(projection: Projection) -> bool:
    return tree.Fields in map(type, projection.tree.children.values())
