"""The documents that row code filters during a collection scan."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.filters import Filter
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import Selector
from psdb_store.records.record import CACHED_READS, DOCUMENT_CACHE, Record, documents_of, peek_all


class FilterInput:
    """Decodes only the fields of a filter, once a scan is too long to gain from the cache."""

    __slots__ = ("_count", "_filter", "_query")

    def __init__(self, query: Query, filter_: Filter) -> None:
        self._query = query
        self._filter = filter_
        self._count = 0

    @pausable
    def documents(self, records: list[Record]) -> list[Document]:
        self._count += len(records)
        if self._count > CACHED_READS and self._gains_from_fields(records):
            return peek_all(records, self._filter.fields)
        return documents_of(records)

    def _gains_from_fields(self, records: list[Record]) -> bool:
        fields = self._filter.fields
        if "" in fields or DOCUMENT_CACHE.has_room_for(self._query.collection.data_size_bytes):
            return False
        raws = [record.raw for record in records]
        return (
            FieldSelector(fields).beats_decoding(raws)
            and max(map(len, raws)) < LARGE_BYTES  # `peek_all` cannot pause
            and self._filter.context.uses("pruneFields")
        )


class ScanSelector(Selector):
    """The selector of a collection scan."""

    __slots__ = ("_input",)

    def __init__(self, query: Query, filter_: Filter) -> None:
        super().__init__(query, filter_)
        self._input = FilterInput(query, self._filter)

    @pausable
    def _documents(self, records: list[Record]) -> list[Document]:
        return self._input.documents(records)
