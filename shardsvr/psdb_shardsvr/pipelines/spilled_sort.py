"""External sort for a `find` whose results exceed the memory limit.

The query is run again without its sort, and the sort keys and documents are written to sorted runs
in the dbpath, without the fields that the projection does not need. Like a sort in memory, it
returns the versions that it sorted.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.dependencies import META
from psdb_query.stages.spilling import ExternalSort
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.pipelines.ports import Ports
from psdb_shardsvr.planning.javascript import next_records
from psdb_shardsvr.reads.projector import Projector
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.record import NOT_PLAIN, Record, peek_all, pieces_of

_ROW_BYTES: Final = 384
"""The estimated memory per row, excluding its key and its document."""


class SpilledSort:
    """Returns the records of a query in sort order.

    Attributes:
        done: All records have been returned.
    """

    def __init__(self, ports: Ports, plan: ReadPlan, projector: Projector | None) -> None:
        self._projector = projector
        self.done = False
        self._ports = ports
        self._plan = plan
        self._query = query = plan.planned.query
        self._left = query.limit
        self._skip = query.skip
        self._rows: AsyncIterator[list[Record]] | None = None
        self._held: list[Record] = []
        self._sort: ExternalSort | None = None

    async def next_records(self, op: Operation, count: int) -> list[Record]:
        """Return the next records. The list is empty only at the end."""
        self._ports.op = op
        if self._rows is None:
            self._rows = self._run(op)
        while not self._held and not self.done:
            found = await anext(self._rows, None)
            if found is None:
                self.done = True
            else:
                self._held = self._cut(found)
        records, self._held = self._held[:count], self._held[count:]
        if self._left == 0 and not self._held:
            self.done = True
        return records

    def _cut(self, records: list[Record]) -> list[Record]:
        """Apply skip and limit."""
        dropped = min(self._skip, len(records))
        self._skip -= dropped
        records = records[dropped:]
        if self._left is not None:
            records = records[: self._left]
            self._left -= len(records)
        return records

    async def _run(self, op: Operation) -> AsyncIterator[list[Record]]:
        """Sort within the first operation, `op`. Later ones only merge the sorted runs."""
        query = self._query
        assert query.sort is not None
        self._sort = ExternalSort("Sort", self._ports.start(query.env))
        # The query's filter already hides the orphans of the time at which the read began.
        read, source = replace(self._plan.read, filter=query.filter), ReadSource(op, query.state)
        execution = source.plan(read, min=query.min, max=query.max, meta=query.needs_meta).open()
        op.ran(execution)
        narrow = self._projector.narrowing() if self._projector else None
        paths = query.sort.reads
        names = None if "" in paths else {path.partition(".")[0] for path in paths}
        while not execution.done:
            rows: list[tuple[bytes, Any]] = []
            size = 0
            for piece in pieces_of(await next_records(execution, op, YIELD_DOCUMENTS)):
                for record, fields in zip(piece, peek_all(piece, names), strict=True):
                    env = query.env
                    if query.sort.needs_meta:
                        env = {**env, META: execution.meta(record)}
                    key = query.sort.key(fields, env)
                    raw = narrow(record) if narrow else record.raw
                    rows.append((key, {"r": Int64(record.rid), "b": raw, "p": record.is_plain}))
                    size += len(key) + len(raw) + _ROW_BYTES
            await self._sort.add(rows, size)
            await op.yield_point()
        async for batch in self._sort.sorted():
            if query.filter.guard is not None:
                query.filter.guard.verify()
            yield [
                Record(int(row["r"]), bytes(row["b"]), 0, doc=None if row["p"] else NOT_PLAIN)
                for _, row in batch
            ]

    async def close(self) -> None:
        """Delete the temporary files."""
        self.done = True
        if self._sort is not None:
            sort, self._sort = self._sort, None
            await sort.close()
