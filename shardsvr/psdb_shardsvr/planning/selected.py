"""The plan node for rows that a search of series or zones has selected during planning."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced, pausable
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.series import Entry, Work
from psdb_shardsvr.planning.stages.scanning import Stage, check_collection
from psdb_store.indexes.index import Index
from psdb_store.records.record import Record


class Selected(nodes.Node, Struct, frozen=True):
    """Replaces a scan with a part of its rows, in the same order.

    Attributes:
        rows: Matching records, record ids for a `Fetch`, or any values for a count.
        searched: The index of the series, if any. Dropping it no longer affects the plan.
        replaced: The scan, which still determines the result of `returnKey`.
    """

    rows: Sequence[Any]
    work: Work
    searched: Index | None
    replaced: nodes.Node
    stage = "SERIES_SCAN"

    def describe(self) -> Document:
        index = self.searched
        return {} if index is None else nodes.index_fields(index, index.key_pattern)

    def open(self, query: Query) -> Stage:
        if self.searched is not None:
            self.searched.accesses += 1
        return _Selected(query, self)


@pausable
def in_order_of(scan: nodes.Node, matches: list[Record]) -> list[Record]:
    """Order matches like a scan of the collection, or of one index with one entry for each."""
    by_id = {record.rid: record for record in matches}
    if not scan.children:
        return [by_id[rid] for rid in paced_sorted(by_id)]
    (index,), (source,) = scan.indexes_read(), scan.children
    keys = [index.keys_of(record.document())[0] for record in paced(by_id.values(), 10)]
    entries = paced_sorted(list(zip(keys, by_id, strict=True)))
    if isinstance(source, nodes.IndexScan):
        return [by_id[rid] for _, rid in _read_by(source, entries)]
    assert isinstance(source, nodes.SortMerge)
    ranks: list[tuple[bytes, int, int]] = []
    for part, order in zip(source.scans, source.keys, strict=True):
        for key, rid in paced(_read_by(part, entries), 10):
            (rank,) = order.of([(key, rid)], order.start_in(key))
            ranks.append((rank, len(ranks), rid))  # the earlier input wins a tie
    return [by_id[rid] for rid in dict.fromkeys(rid for *_, rid in paced_sorted(ranks))]


@pausable
def _read_by(scan: nodes.IndexScan, entries: list[Entry]) -> list[Entry]:
    """Return those of some sorted entries that a scan reads, in its direction."""
    found = [
        entry
        for low, high in paced(scan.ranges.ranges)
        for entry in paced(entries[bisect_left(entries, (low,)) : bisect_left(entries, (high,))])
        if scan.ranges.contains(entry[0])
    ]
    return found[::-1] if scan.reverse else found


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
