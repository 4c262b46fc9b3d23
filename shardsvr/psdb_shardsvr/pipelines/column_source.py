"""Feeds the results of a query plan to vectorized code. NumPy is imported on first use."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Final

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.pipeline import Pipeline, gains_from_columns
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.pipelines.source_planning import PlannedSource
from psdb_shardsvr.planning import Query, next_records
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.javascript import AnyExecution
from psdb_shardsvr.planning.stages.column_scan import ColumnScan, may_vectorize
from psdb_store import columns
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_query.columnar.column import Column

_ROWS_MIN: Final = 512
"""A plan that returns fewer records is faster as rows."""
_UNWOUND_ROWS_MIN: Final = 256
"""The same for a pipeline that multiplies its rows with `$unwind`."""
_BATCH_ROWS: Final = 4096
_BATCH_BYTES: Final = 4 * 1024 * 1024


class ColumnSource:
    """The results of a plan, as columns if there are enough of them.

    A collection scan passes on the cached columns. The records of any other plan are gathered into
    batches whose columns are read from their bytes.

    Attributes:
        read_ahead: The records that `is_large` has taken from the plan.
    """

    def __init__(self, query: Query, execution: AnyExecution) -> None:
        self._query = query
        self._execution = execution
        self.read_ahead: list[Record] = []

    @property
    @pausable
    def is_cached(self) -> bool:
        """Whether the plan is a scan of cached columns that has not started yet."""
        execution = self._execution
        if not isinstance(execution, Execution) or not isinstance(execution.root, ColumnScan):
            return False
        return execution.root.offers_batches

    @pausable
    async def is_large(self, op: Operation, pipeline: Pipeline | None = None) -> bool:
        """Return whether to call `batches`. If not, `read_ahead` precedes the plan's other rows."""
        rows_min = _rows_min(pipeline)
        if not may_vectorize(self._query, rows_min):
            return False
        if self.is_cached:
            return True
        if self._query.count:  # its rows may be index entries, and nothing reads their fields
            return False
        await self._gather(op, rows_min or _ROWS_MIN)
        is_enough = rows_min is not None and len(self.read_ahead) >= rows_min
        return (is_enough or not self._execution.done) and has_numpy()

    async def _gather(self, op: Operation, count: int) -> None:
        execution, size = self._execution, 0
        while len(self.read_ahead) < count and size < _BATCH_BYTES and not execution.done:
            records = await next_records(execution, op, YIELD_DOCUMENTS)
            self.read_ahead += records
            if execution.done:
                return
            size += len(records[0].raw) * len(records) if records else 0
            await op.yield_point()

    @pausable
    async def batches(self, current_op: Callable[[], Operation]) -> AsyncIterator[Column]:
        """Yield the results. Each `getMore` has its own operation, to which the work is charged."""
        execution = self._execution
        if self.is_cached:
            assert isinstance(execution, Execution)
            while not execution.done:
                if len(batch := execution.next_columns()):
                    yield batch
                await current_op().yield_point()
            return
        self._query.filter.context.note_vectorized()
        reader = columns.reader.ColumnReader(self._query.state)
        while self.read_ahead or not execution.done:
            await self._gather(current_op(), _BATCH_ROWS)
            records, self.read_ahead = self.read_ahead, []
            if records:
                yield reader.batch_of(records)


def may_use_columns(pipeline: Pipeline, found: PlannedSource, *, encodes: bool) -> bool:
    """Return whether a pipeline is a candidate for vectorized execution, without loading NumPy."""
    is_large = may_vectorize(found.plan.query, _rows_min(pipeline))
    if found.near is not None or found.wanted or not is_large:
        return False
    leading, stages = pipeline.leading(), pipeline.stages[found.done :]
    if leading.limit is not None and (leading.sort is None or found.plan.sorted_by_index):
        return False  # only the first documents are needed
    scripts = pipeline.context.expressions.javascript
    has_loops = scripts is not None and scripts.used  # they can cost more than decoding
    return has_loops or gains_from_columns(stages, encodes=encodes)


def _rows_min(pipeline: Pipeline | None) -> int | None:
    """Return the number of records that suffices for a pipeline, if that is lower than usual."""
    unwinds = pipeline is not None and any(stage.name == "$unwind" for stage in pipeline.stages)
    return _UNWOUND_ROWS_MIN if unwinds else None
