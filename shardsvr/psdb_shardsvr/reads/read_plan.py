"""The `ReadPlan`, which commands and stages run and which `explain` describes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from typing import Any, cast

from msgspec import Struct

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.model import Stage
from psdb_query.stages.statistics import Work
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.planning import AnyExecution, Execution, Plan, next_records
from psdb_shardsvr.planning.index_lookup_plans import Scan
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.record import Record


class ReadPlan(Struct):
    """How one execution of a read gets its records.

    Attributes:
        access: The query plan, or None if `found` has all records.
        done: The number of the pipeline's stages that the records have passed.
        found: Records that have been read already. For a count, only their number matters.
        scans: The index scans of the lookup that has found them, if one has.
        nearest_first: See `Run.nearest_first`.
        metadata: The kinds of record metadata that the stages read.
        execution: The execution of `access`, once the plan is open.
        columns: The `ColumnPipeline`, if the stages have run on columns.
    """

    source: ReadSource
    read: Read
    access: Plan | None
    done: int
    found: Sequence[Any] = ()
    scans: Sequence[Scan] | None = None
    nearest_first: Any = None
    metadata: frozenset[str] = frozenset()
    execution: AnyExecution | None = None
    columns: Any = None

    @property
    def planned(self) -> Plan:
        """The query plan, which a live read and a read for `explain` always have."""
        assert self.access is not None
        return self.access

    @property
    def running(self) -> AnyExecution:
        """The execution of a query plan that is open."""
        assert self.execution is not None
        return self.execution

    @property
    def stages(self) -> tuple[Stage, ...]:
        """The stages that remain to be run."""
        return () if self.read.pipeline is None else self.read.pipeline.stages[self.done :]

    @pausable
    def open(self) -> ReadPlan:
        if self.access is not None:
            self.execution = self.access.open()
            if not self.source.is_nested:
                self.source.op.ran(self.execution)
        return self

    @pausable
    async def batches(self, current_op: Callable[[], Operation]) -> AsyncGenerator[list[Record]]:
        """Yield the records. Each `getMore` has its own operation, to which the work is charged."""
        found, self.found, execution = self.found, (), self.execution
        for start in range(0, len(found), YIELD_DOCUMENTS):
            yield (records := list(found[start : start + YIELD_DOCUMENTS]))
            await current_op().yield_point(len(records))
        while execution is not None and not execution.done:
            if records := await next_records(execution, current_op(), YIELD_DOCUMENTS):
                yield records
            await current_op().yield_point(len(records) if execution.done else None)

    def charge(self, op: Operation, work: Work | None) -> None:
        """Add the work of a nested plan to that of its operation and its stage."""
        if self.execution is not None:
            op.add_examined(*self.execution.examined())
            if work is not None:
                # A `ScriptedExecution` has the statistics of the execution that it wraps.
                work.add(self.planned.explain("executionStats", cast("Execution", self.execution)))
