"""The vectorized collection scan. NumPy is imported only when a scan first reads columns."""

from __future__ import annotations

from functools import cached_property, partial
from typing import TYPE_CHECKING, Final

from bson.decimal128 import Decimal128

from psdb_base.documents import paths
from psdb_base.documents.values import Document
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query import columnar
from psdb_query.filters import Filter, tree
from psdb_query.filters.filter import conjuncts
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import CollectionScan, Selector, Stage, check_collection
from psdb_store import columns
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_query.columnar.column import Column
    from psdb_query.columnar.filters import ColumnFilter
    from psdb_store.columns.gathering import GatheringReader
    from psdb_store.columns.reader import ColumnReader

_DOCUMENTS_MIN: Final = 1000
_LARGE_DOCUMENTS_MIN: Final = 256
_LARGE_DOCUMENTS_BYTES: Final = 256 * 1024
"""Columns serve collections of `_DOCUMENTS_MIN` documents, or of fewer that total this size."""
_PULL_MIN: Final = 256
"""A smaller pull belongs to a query that may need only the first few documents."""
_RARE: Final = 64
"""Matches are rare if fewer than one in this many documents is one."""
_COMPARISONS_MAX: Final = 8
_FETCHED_MIN: Final = 64
_DECODED_MAX: Final = 256
"""After decoding this many fetched records, batches of `_FETCHED_MIN` are filtered as columns."""
_PULL_MAX: Final = 1024
"""The work after which the executor yields. A whole segment counts as this much."""


def may_vectorize(query: Query, documents_min: int | None = None) -> bool:
    """Return whether a query's collection is large enough to repay the fixed costs of columns."""
    collection = query.collection
    is_large = collection.count >= (documents_min or _DOCUMENTS_MIN) or (
        collection.count >= _LARGE_DOCUMENTS_MIN
        and collection.data_size_bytes >= _LARGE_DOCUMENTS_BYTES
    )
    return is_large and query.filter.context.vectorized and not collection.virtual


def may_scan_columns(query: Query) -> bool:
    """Return whether a forward collection scan can use the column cache."""
    return may_vectorize(query) and not query.collection.is_capped and not query.filter.is_costly


class ColumnScan(CollectionScan):
    """A forward scan that filters a segment of the column cache at a time.

    It can also hand its matches on as batches of columns, so that they need not be decoded.

    Attributes:
        vectorized: The number of documents that were examined as columns.
    """

    def __init__(
        self, query: Query, selector: Selector | None, spans: tuple[range, ...] | None = None
    ) -> None:
        super().__init__(query.state, selector, spans)
        self._query = query
        self._compiled: ColumnFilter | None = None
        self._rest: Selector | None = None
        self._rows_until = 0
        self._debt = 0
        self.vectorized = 0

    @cached_property
    def reader(self) -> ColumnReader:
        context = self._query.filter.context
        context.note_use("vectorized")
        return columns.reader.ColumnReader(self._collection, context.uses)

    @property
    @pausable
    def _column_filter(self) -> ColumnFilter:
        if self._compiled is None:  # `cached_property` would prevent pauses
            self._compiled = columnar.filters.ColumnFilter(self._query.filter)
        return self._compiled

    @property
    @pausable
    def offers_batches(self) -> bool:
        """Whether `pull_batch` may be used: it applies the whole filter, and nothing was read."""
        return self._after is None and has_numpy() and self._column_filter.rest is None

    @pausable
    def pull(self, want: int) -> list[Record]:
        # A scan for all of a few matches will read far, however few are wanted now.
        is_long = self._query.limit is None and self.works > _RARE * (1 + self.advanced)
        if (want < _PULL_MIN and not is_long) or self._filter is None or not has_numpy():
            return super().pull(want)
        if not self._column_filter.is_selective:
            return super().pull(want)
        rest = self._column_filter.rest
        # Read ahead as much as was read so far, unless row code follows or a limit is near.
        has_limit = self._query.limit is not None and self._query.sort is None
        is_cautious = rest is not None or (has_limit and 8 * self.advanced > self.works)
        limit = want if is_cautious else None if is_long else max(want, self.works)
        if limit is None and not self._debt:
            # End the executor's step first. Its last pull can nearly double that step.
            self._debt = 2 * _PULL_MAX
        if (limit is None or limit > _PULL_MAX) and self.is_resting(want):
            return []
        batch = self._pull_columns(limit)
        if batch is None:
            return super().pull(want)
        records: list[Record] = columns.reader.records_of(batch).tolist()
        self._collection.warm(records)
        if rest is not None:
            self._rest = self._rest or Selector(self._query, rest)
            records = self._rest.select(records)
        self.advanced += len(records)
        return records

    def is_resting(self, want: int) -> bool:
        """Use up a pull after one that read a whole segment, which makes the executor yield."""
        self._debt -= want
        if self._debt > 0:
            return True
        self._debt = _PULL_MAX
        return False

    @pausable
    def pull_batch(self) -> Column:
        """Return the matches among the next documents, possibly none."""
        batch = self._pull_columns(None)
        if batch is None:
            return self.reader.batch_of(super().pull(_PULL_MAX))
        self.advanced += len(batch)
        return batch

    @pausable
    def _pull_columns(self, limit: int | None) -> Column | None:
        """Filter the next documents. None means that row code must read them."""
        check_collection(self._collection)
        if self._spans is not None:
            if not (left := self._enter_span(self._spans)):
                return None
            limit = min(limit or left, left)
        after = self._after or 0
        if after < self._rows_until:
            return None
        guard = self._query.filter.guard
        is_masked = guard is not None and guard.flags(self._collection) is not None
        found = self.reader.slice_after(after, limit, is_masked=is_masked)
        if found is None:
            self.done = True
            return self.reader.batch_of([])
        visible = self._visible(found.documents)
        matches = columnar.fallback.attempt(self._column_filter.select, visible, self._query.env)
        if matches is None:
            self._rows_until = found.last
            return None
        self._after = found.last
        examined = len(found.documents)
        self.works += examined
        self.docs_examined += examined
        self.vectorized += examined
        if self._filter is not None:
            self._filter.orphans += examined - len(visible)
        return matches

    @pausable
    def _visible(self, documents: Column) -> Column:
        """Drop the orphans from a slice that has just been read."""
        guard, state = self._query.filter.guard, self._collection
        if guard is None or guard.passes_all():
            return documents
        return columns.reader.masked(documents, guard.flags(state), partial(guard.visible, state))

    def counters(self) -> Document:
        extra = {"vectorizedDocs": self.vectorized} if self.vectorized else {}
        return super().counters() | extra


def gathering_reader(
    query: Query, source: Stage | None, *, reads_all: bool = False
) -> GatheringReader:
    """Return a reader for the records that a stage selects. With `reads_all`, no limit stops it."""

    def progress() -> float:
        may_stop = (query.limit is not None and not reads_all) or query.is_on_trial
        return 1.0 if may_stop or source is None else source.progress()

    return columns.gathering.GatheringReader(query.state, query.filter.context.uses, progress)


def fetch_selector(query: Query, filter_: Filter) -> Selector:
    """Return the selector for the records that an index scan has found."""
    if may_vectorize(query) and not filter_.is_costly:
        return _ColumnSelector(query, filter_)
    return Selector(query, filter_)


class _ColumnSelector(Selector):
    """Reads only the filter's fields of many records, where row code would decode them in full.

    The first records are decoded and cached, which is best for a small query that is repeated.
    """

    __slots__ = ("_columns", "_costly", "_query", "_reader", "_source")

    def __init__(self, query: Query, filter_: Filter) -> None:
        super().__init__(query, filter_)
        self._query = query
        self._columns: ColumnFilter | None = None
        self._reader: GatheringReader | None = None
        self._source: Stage | None = None
        self._costly = 0

    @pausable
    def select_ids(self, rids: list[int]) -> list[Record] | None:
        reader = self._reader
        if reader is None or len(rids) < _FETCHED_MIN or not reader.takes_ids:
            return None
        if self._guard is not None and not self._guard.passes_all():
            return None
        batch = reader.gather_ids(rids)
        matches = columnar.fallback.attempt(self._select_columns, batch)
        if matches is None:
            self._state.warm(records := columns.reader.records_of(batch).tolist())
            return super()._select(records)
        return matches

    @pausable
    def select_fetched(self, records: list[Record], source: Stage) -> list[Record]:
        self._source = source
        return self.select(records)

    @pausable
    def _select(self, records: list[Record]) -> list[Record]:
        self._costly += (costly := self._count_costly(records))
        is_large = costly >= _FETCHED_MIN and self._costly > _DECODED_MAX
        if is_large and "" not in self._filter.paths and has_numpy():
            self._reader = self._reader or gathering_reader(self._query, self._source)
            matches = columnar.fallback.attempt(self._select_columns, self._reader.gather(records))
            if matches is not None:
                return matches
        self._state.warm(records)
        return super()._select(records)

    def _count_costly(self, records: list[Record]) -> int:
        """Estimate how many records row code would have to decode, or to compare as decimals."""
        if len(records) >= _FETCHED_MIN and type(sample := records[0].doc) is dict:
            for path in () if self._filter.is_long else self._filter.paths - {""}:
                if Decimal128 in map(type, paths.values_along(sample, paths.split(path))):
                    return len(records)
        return len(records) - [type(record.doc) for record in records].count(dict)

    @pausable
    def _select_columns(self, batch: Column) -> list[Record]:
        chosen = self._filter
        if self._columns is None:
            self._columns = columnar.filters.ColumnFilter(_short_part(chosen))
        batch = self._columns.select(batch, self._env)
        if self._columns.rest is None and not chosen.is_long:
            matches: list[Record] = columns.reader.records_of(batch).tolist()
            return matches
        if not len(batch):
            return []
        records = columns.reader.records_of(batch).tolist()
        pairs = zip(
            paced(records), columnar.nested.pruned(batch, chosen.paths)[0].values(), strict=True
        )
        return [record for record, fields in pairs if chosen.matches(fields, self._env)]


@pausable
def _short_part(chosen: Filter) -> Filter:
    """Return a filter, or some of its comparisons if it is too long to compile for a batch."""
    if not chosen.is_long:
        return chosen
    simple = [node for node in conjuncts(chosen.tree) if type(node) is tree.Compare]
    return Filter(chosen.spec, tree.And(tuple(simple[:_COMPARISONS_MAX])), chosen.context)
