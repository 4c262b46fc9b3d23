"""Feeds the results of a query plan to vectorized code. NumPy is imported on first use."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Final

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.pipeline import gains_from_columns, named_paths
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.planning import next_records
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.stages.column_scan import ColumnScan, gathering_reader, may_vectorize
from psdb_shardsvr.planning.stages.scanning import Fetch
from psdb_shardsvr.reads.read_plan import ReadPlan

if TYPE_CHECKING:
    from psdb_query.columnar.column import Column

_ROWS_MIN: Final = 512
"""A plan that returns fewer records is faster as rows."""
_UNWOUND_ROWS_MIN: Final = 256
"""The same for a pipeline that multiplies its rows with `$unwind`."""
_BATCH_ROWS: Final = 4096
_STEP_ROWS: Final = 2048
_BATCH_BYTES: Final = 4 * 1024 * 1024


class ColumnSource:
    """The results of a plan, as columns if there are enough of them.

    A collection scan passes on the cached columns. The records of any other plan are gathered into
    batches, whose columns come from the cache too if they are many.
    """

    def __init__(self, plan: ReadPlan) -> None:
        self._plan = plan
        self._execution = plan.running

    @property
    @pausable
    def is_cached(self) -> bool:
        """Whether the plan is a scan of cached columns that has not started yet."""
        execution = self._execution
        if not isinstance(execution, Execution) or not isinstance(execution.root, ColumnScan):
            return False
        return execution.root.offers_batches

    @pausable
    async def is_large(self, op: Operation) -> bool:
        """Return whether to call `batches`. If not, the plan still has all its records."""
        rows_min = _rows_min(self._plan)
        if not may_vectorize(self._execution.query, rows_min):
            return False
        if self.is_cached:
            return True
        if self._execution.query.count:
            return False  # its rows may be index entries, and nothing reads their fields
        await self._gather(op, rows_min or _ROWS_MIN)
        is_enough = rows_min is not None and len(self._plan.found) >= rows_min
        return (is_enough or not self._execution.done) and has_numpy()

    @property
    def _step_rows(self) -> int:
        collection = self._execution.query.collection
        fitting: int = _BATCH_BYTES * collection.count // max(collection.data_size_bytes, 1)
        return min(_STEP_ROWS, max(fitting, YIELD_DOCUMENTS))

    async def _gather(self, op: Operation, count: int) -> None:
        execution, size = self._execution, 0
        step = min(count, self._step_rows)
        while len(self._plan.found) < count and size < _BATCH_BYTES and not execution.done:
            records = await next_records(execution, op, step)
            self._plan.found = [*self._plan.found, *records]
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
            paths = named_paths(self._plan.stages)
            while not execution.done:
                if len(batch := execution.next_columns()):
                    batch.heap.release(paths)
                    yield batch
                await current_op().yield_point()
            return
        self._execution.query.filter.context.note_use("vectorized")
        root = execution.root if isinstance(execution, Execution) else None
        if isinstance(root, Fetch):
            root.warms = False
        reader = gathering_reader(execution.query, root)
        while self._plan.found or not execution.done:
            if (
                isinstance(execution, Execution)
                and reader.takes_ids
                and (ids := execution.next_ids(self._step_rows)) is not None
            ):
                if ids and len(batch := reader.gather_ids(ids)):
                    yield batch
                await current_op().yield_point()
                continue
            if not self._plan.found:  # the first batch is small, because it is read from its bytes
                await self._gather(current_op(), _BATCH_ROWS)
            records, self._plan.found = list(self._plan.found), ()
            if records:
                yield reader.gather(records)


def may_use_columns(plan: ReadPlan, *, encodes: bool) -> bool:
    """Return whether a pipeline is a candidate for vectorized execution, without loading NumPy."""
    access, read = plan.access, plan.read
    if access is None or not may_vectorize(access.query, _rows_min(plan)):
        return False
    if plan.nearest_first or plan.metadata or (encodes and not plan.stages):
        return False
    if read.limit is not None and (read.sort is None or access.sorted_by_index):
        return False  # only the first documents are needed
    scripts = read.context.javascript
    has_loops = scripts is not None and scripts.may_be_slow  # they can cost more than decoding
    return has_loops or gains_from_columns(plan.stages, encodes=encodes)


def _rows_min(plan: ReadPlan) -> int | None:
    """Return the number of records that suffices for a pipeline, if that is lower than usual."""
    return _UNWOUND_ROWS_MIN if any(stage.name == "$unwind" for stage in plan.stages) else None
