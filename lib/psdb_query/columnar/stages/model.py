"""The base classes of vectorized stages."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Sequence
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.columnar.column import IN_HEAP, Column, batch_of
from psdb_query.columnar.fallback import attempt, require
from psdb_query.columnar.nested import pruned
from psdb_query.context import Env
from psdb_query.stages.model import Run, Stage, close
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.ports import Batch

type Batches = AsyncIterator[Column]
"""A stream of batches. Each is a column of documents, and is never empty."""

BATCH_ROWS_MAX: Final = 1 << 14
"""The size of the batches of a stage that produces more rows than it reads."""
DECODE_ROWS: Final = 1024
"""The number of documents that are materialized in one step."""
_COMBINED_ROWS: Final = 8192
_GATHERED_ROWS: Final = 4096
_GATHERED_BYTES: Final = 4 * 1024 * 1024


class Needs(Struct, frozen=True):
    """What row code reads from documents.

    Attributes:
        paths: The dotted paths, or None for everything.
        is_ordered: Whether the order of the fields can affect the result.
    """

    paths: frozenset[str] | None = None
    is_ordered: bool = False

    @staticmethod
    def of(stages: Sequence[Stage]) -> Needs:
        last = next((stage for stage in stages if stage.reads_exhaustive), None)
        return Needs(needed_paths(stages), last is None or last.name not in _AGGREGATING)

    def documents(self, batch: Column) -> Batch:
        """Materialize a batch. If field order is irrelevant, scalars come from their columns."""
        if self.paths is None:
            return batch.values()
        if self.is_ordered:
            return batch.values(frozenset(path.partition(".")[0] for path in self.paths))
        return pruned(batch, self.paths)[0].values()


_AGGREGATING: Final = ("$bucketAuto", "$group")


class ColumnStage[S: Stage]:
    """One execution of a stage in vectorized form.

    Args:
        stage: The compiled stage, which is also the fallback.
        later: The stages that follow it.

    Attributes:
        vectorized_rows, fallback_rows: How many input documents each implementation processed.
    """

    def __init__(self, stage: S, later: Sequence[Stage]) -> None:
        self.stage = stage
        self.later = later
        self.needs = Needs.of([stage, *later])
        self.vectorized_rows = 0
        self.fallback_rows = 0

    @property
    def is_supported(self) -> bool:
        """Whether the stage's specification allows vectorized execution."""
        return True

    @property
    def is_final(self) -> bool:
        """Whether it outputs Python documents, so that later stages run as row code."""
        return False

    def run(self, source: Batches, run: Run) -> Batches:
        raise NotImplementedError

    def explain(self, *, with_statistics: bool) -> Document:
        document: Document = {"stage": self.stage.name}
        if with_statistics:
            document |= {"vectorizedDocs": self.vectorized_rows, "fallbackDocs": self.fallback_rows}
        return document

    async def fall_back(self, source: Batches, run: Run) -> Batches:
        """Run the row implementation over these batches."""

        async def counted() -> AsyncIterator[Batch]:
            async for documents in materialized(source, self.needs, run):
                self.fallback_rows += len(documents)
                yield documents

        results = self.run_rows(counted(), run)
        try:
            async for documents in results:
                yield batch_of(documents)
        finally:
            await close(results)

    def run_rows(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        return self.stage.run(source, run)


class ColumnTransform[S: Stage](ColumnStage[S]):
    """A stage whose rows are independent, so that any part of a batch can fall back on its own."""

    _rows_max = sys.maxsize

    def transform(self, batch: Column, env: Env) -> Column:
        raise NotImplementedError

    def split(self, batch: Column) -> list[Column]:
        """Divide a batch so that the output for each part is of bounded size."""
        return [batch]

    async def run(self, source: Batches, run: Run) -> Batches:
        async for batch in source:
            async for result in self.process(batch, run):
                yield result

    async def process(self, batch: Column, run: Run) -> Batches:
        parts = (attempt(self.split, batch) or [batch])[::-1]
        while parts:
            if len(part := parts.pop()) > self._rows_max:
                starts = reversed(range(0, len(part), self._rows_max))
                parts += [part.take(slice(at, at + self._rows_max)) for at in starts]
                continue
            await run.ports.yield_point(len(part))
            result = attempt(self.transform, part, run.env)
            if result is None and len(part) > DECODE_ROWS:  # it may just have exceeded a budget
                self._rows_max = DECODE_ROWS
                parts.append(part)
                continue
            if result is None:
                async for result in self.fall_back(stream_of([part]), run):
                    yield result
                continue
            self.vectorized_rows += len(part)
            if len(result):
                yield result


async def stream_of(batches: list[Column], then: Batches | None = None) -> Batches:
    """Yield some batches, releasing each, and then those of another stream."""
    batches.reverse()
    while batches:
        yield batches.pop()
    if then is not None:
        async for batch in then:
            yield batch


async def as_columns(source: AsyncIterator[Batch], run: Run) -> Batches:
    """Gather documents into batches that are large enough to repay the fixed costs of kernels."""
    pending: Batch = []
    size = 0
    try:
        async for documents in source:
            pending += documents
            size += run.size_of(documents)
            if len(pending) >= _GATHERED_ROWS or size >= _GATHERED_BYTES:
                yield batch_of(pending)
                pending, size = [], 0
        if pending:
            yield batch_of(pending)
    except MongoError as error:
        if pending and not is_interruption(error):  # see `Transform.run`
            yield batch_of(pending)
        raise
    finally:
        await close(source)


async def combined(source: Batches, paths: frozenset[str]) -> Batches:
    """Combine the batches of a consumer that reads all rows, while `paths` have short scalars.

    A segment of wide documents has few rows, and a filter leaves fewer, so that the fixed costs of
    kernels would dominate. Each batch's columns are loaded on arrival, which keeps the steps short.
    """
    pending: list[Column] = []
    rows = size = 0
    try:
        if (first := await anext(source, None)) is None:
            return
        yield first  # it shows which of the fields that a projection keeps are really read
        paths = frozenset(path for path in paths if first.heap.has_loaded(path.partition(".")[0]))
        async for batch in source:
            held = attempt(_scalar_bytes, batch, paths)
            rows, size = rows + len(batch), size + (_GATHERED_BYTES if held is None else held)
            if pending and (rows > _COMBINED_ROWS or size >= _GATHERED_BYTES):
                yield Column.concat(pending)
                pending, rows, size = [], len(batch), held or 0
            if held is None:
                yield batch
            else:
                pending.append(batch)
        if pending:
            yield Column.concat(pending)
    except MongoError as error:
        if pending and not is_interruption(error):  # see `Transform.run`
            yield Column.concat(pending)
        raise
    finally:
        await close(source)


def _scalar_bytes(batch: Column, paths: frozenset[str]) -> int:
    """Load some paths, and estimate the memory of their columns."""
    columns = pruned(batch, paths)[1]
    require(all(column.kinds.isdisjoint(IN_HEAP) for column in columns))
    texts = sum([sum(map(len, column.strings)) for column in columns])
    return texts + 9 * batch.heap.size * (1 + len(columns))


async def materialized(source: Batches, needs: Needs, run: Run) -> AsyncIterator[Batch]:
    """Convert batches to the documents that row code reads."""
    async for batch in source:
        for start in range(0, len(batch), DECODE_ROWS):
            documents = needs.documents(batch.take(slice(start, start + DECODE_ROWS)))
            await run.ports.yield_point(len(documents))
            for at in range(0, len(documents), YIELD_DOCUMENTS):
                yield documents[at : at + YIELD_DOCUMENTS]
