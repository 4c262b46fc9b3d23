"""The plan node for rows that a search of series or zones has selected during planning."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.series import Work
from psdb_shardsvr.planning.stages.scanning import Stage, check_collection
from psdb_store.indexes.index import Index


class Selected(nodes.Node, Struct, frozen=True):
    """Replaces a scan with a part of its rows, in the same order.

    Attributes:
        rows: Matching records, record ids for a `Fetch`, or any values for a count.
        searched: The index of the series, if any. Dropping it no longer affects the plan.
    """

    rows: Sequence[Any]
    work: Work
    searched: Index | None
    stage = "SERIES_SCAN"

    def describe(self) -> Document:
        index = self.searched
        return {} if index is None else nodes.index_fields(index, index.key_pattern)

    def open(self, query: Query) -> Stage:
        if self.searched is not None:
            self.searched.accesses += 1
        return _Selected(query, self)


class _Selected(Stage):
    __slots__ = ("_rows", "_state")

    def __init__(self, query: Query, node: Selected) -> None:
        super().__init__()
        self._state, self._rows = query.state, node.rows
        self.keys_examined, self.docs_examined = node.work.keys, node.work.documents

    def pull(self, want: int) -> list[Any]:
        check_collection(self._state)
        rows = list(self._rows[self.works : self.works + want])
        self.advanced = self.works = self.works + len(rows)
        self.done = self.works == len(self._rows)
        return rows

    def entry_ids(self, want: int) -> list[int]:
        return self.pull(want)

    def counters(self) -> Document:
        return {"keysExamined": self.keys_examined, "docsExamined": self.docs_examined}
