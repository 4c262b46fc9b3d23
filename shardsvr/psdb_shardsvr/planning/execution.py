"""The plan executor: returns records in batches and allows writes between batches."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pausable
from psdb_shardsvr.planning.cardinality import has_sort
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.column_scan import ColumnScan
from psdb_shardsvr.planning.stages.combining import SortOverflowError
from psdb_shardsvr.planning.stages.scanning import Selector, Stage
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_query.columnar.column import Column

PULL_MAX: Final = 1024
"""The maximum number of keys or documents that one pull examines."""


class Execution:
    """One execution of a plan.

    Attributes:
        query: The query that it answers.
        node: The root node of the plan.
        done: Whether all records have been returned.
        failed: An error caught by `advance`, which the next batch raises.
        root: The root stage, which holds the execution counters.
    """

    __slots__ = (
        "__weakref__",
        "_buffer",
        "_guard",
        "_slice",
        "done",
        "failed",
        "node",
        "query",
        "returned",
        "root",
    )  # fmt: skip

    def __init__(self, query: Query, node: Node) -> None:
        self.query = query
        self._guard = query.filter.guard
        self.node = node
        self.root: Stage = node.open(query)
        self._buffer: list[Any] = []
        self._slice = 1
        self.returned = 0
        self.done = False
        self.failed: SortOverflowError | None = None

    @pausable
    def next_batch(self, count: int) -> list[Record]:
        """Return up to `count` records.

        One call examines a bounded number of documents, so it may return fewer records, or none,
        while `done` is still False. Each record matches the filter, but need not be the latest
        version; see `refreshed`.
        """
        if self.failed is not None:
            raise self.failed.copy()
        if self._guard is not None:
            self._guard.verify()
        if self.query.limit is not None:  # the work must not depend on the caller's batch size
            count = min(count, max(1, self.query.limit - self.returned))
        batch = self._from_buffer(count) if self._buffer else []
        budget = max(count, PULL_MAX)
        while len(batch) < count and budget > 0 and not self.done and not self._buffer:
            if self.root.done:
                self.done = True
                break
            missing = count - len(batch)
            want = min(max(self._slice, min(missing, PULL_MAX)), PULL_MAX)
            rows = self.root.pull(want)
            budget -= want
            if len(rows) < max(want, YIELD_DOCUMENTS):  # reading ahead pays only if a pull has few
                self._slice = min(self._slice * 2, PULL_MAX)
            batch += rows[:missing]
            self._buffer = rows[missing:]
        if not self._buffer and self.root.done:
            self.done = True
        if self._guard is not None:
            self._guard.verify()  # a range deletion may have begun during a pause
        self.returned += len(batch)
        return batch

    @pausable
    def next_columns(self) -> Column:
        """Return the next matches, possibly none, of a plan that is just a `ColumnScan`."""
        assert isinstance(self.root, ColumnScan)
        if self._guard is not None:
            self._guard.verify()
        batch = self.root.pull_batch()
        self.returned += len(batch)
        self.done = self.root.done
        return batch

    @pausable
    def next_ids(self, work: int) -> list[int] | None:
        """Return the ids of the next matches, possibly none; see `Stage.pull_ids`."""
        if self.root.done or self._guard is not None or self._keeps_versions():
            return None
        if (rids := self.root.pull_ids(work)) is not None:
            rids[:0] = [record.rid for record in self._from_buffer(self.found)]
            self.returned += len(rids)
            self.done = self.root.done
        return rids

    def first(self) -> Record | None:
        """Return the first record, with no bound on the number of documents examined."""
        while not self.done:
            for record in self.next_batch(1):
                return record
        return None

    @pausable
    def advance(self, work: int) -> None:
        """Do up to `work` units of work and buffer the results for `next_batch`."""
        if self.root.done or self.failed is not None:
            return
        self.query.is_on_trial = True
        try:
            self._buffer += self.root.pull(min(work, PULL_MAX))
        except SortOverflowError as error:
            self.failed = error
        finally:
            self.query.is_on_trial = False

    def examined(self) -> tuple[int, int]:
        """Return the numbers of keys and documents examined so far."""
        return self.root.total("keys_examined"), self.root.total("docs_examined")

    def meta(self, record: Record) -> dict[str, Any]:
        """Return the metadata of a returned record, such as `{"textScore": 1.5}`; may be empty."""
        return self.root.meta(record.rid) or {}

    def matches(self, record: Record) -> bool:
        """Return whether a record matches the query's filter."""
        return self.query.filter.matches(record.document(), self.query.env)

    @property
    def found(self) -> int:
        """The number of buffered rows."""
        return len(self._buffer)

    def peek(self) -> list[Record]:
        """Return the buffered rows, and keep them for `next_batch`."""
        return list(self._buffer)

    def refreshed(self, record: Record) -> Record | None:
        """Return the version to deliver of a record that was read before a yield, if any.

        A plan that orders or bounds its rows by more than the filter and a sort key keeps the
        version that it read. Any other delivers the latest version, if that matches and has the
        same place in the order.
        """
        query = self.query
        current = query.state.get(record.rid)
        if current is record or self._keeps_versions():
            return record
        if current is None or not Selector(query, query.filter).matches(current):
            return None
        if query.sort is None:
            return current
        old, new = (query.sort.key(each.document(), query.env) for each in (record, current))
        return current if old == new else None

    def _keeps_versions(self) -> bool:
        query = self.query
        return bool(query.min or query.max or query.filter.near) or has_sort(self.node)

    def _from_buffer(self, count: int) -> list[Any]:
        """Return buffered rows, rechecking any record that has changed since it was buffered."""
        rows, self._buffer = self._buffer[:count], self._buffer[count:]
        state = self.query.state
        if not rows or not isinstance(rows[0], Record):
            return rows
        if type(state) is Collection and [state.records.get(row.rid) for row in rows] == rows:
            return rows
        kept = [row for row in map(self.refreshed, rows) if row is not None]
        if len(kept) < len(rows):
            self._buffer += self.root.replace_dropped(len(rows) - len(kept))
        return kept
