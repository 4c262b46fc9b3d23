"""Execution of a pipeline whose leading stages are vectorized and whose other stages read rows."""

from __future__ import annotations

import importlib
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_query.columnar.bson_writer import encode_documents
from psdb_query.columnar.column import Column, batch_of
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.stages.model import (
    Batches,
    ColumnStage,
    Needs,
    combined,
    materialized,
    stream_of,
)
from psdb_query.columnar.stages.projection import Project
from psdb_query.context import Env
from psdb_query.projection import Projection
from psdb_query.stages.model import Run, Stage, close
from psdb_query.stages.pipeline import Pipeline, needed_paths, wants_bson
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_query.stages.streaming.projection import ProjectionStage
from psdb_query.stages.table import STAGES

_ENCODED_ROWS_MIN: Final = 32
_ENCODED_ROWS_MAX: Final = 2048
_SHARED_ROWS: Final = 4096


class ColumnPipeline:
    """One execution of a pipeline over batches of columns.

    Args:
        pipeline: The compiled pipeline.
        skip_stages: The number of leading stages that the source has applied.

    Attributes:
        stages: The stages that run vectorized.
    """

    def __init__(self, pipeline: Pipeline, skip_stages: int = 0) -> None:
        self._pipeline = pipeline
        candidates = pipeline.stages[skip_stages:]
        self.stages: list[ColumnStage[Any]] = []
        for at, stage in enumerate(candidates):
            vectorized = _vectorized(stage, candidates[at + 1 :])
            if vectorized is None:
                break
            self.stages.append(vectorized)
            if vectorized.is_final:
                break
        self._first_row_stage = skip_stages + len(self.stages)

    def run(self, source: Batches, run: Run, *, encodes: bool = False) -> AsyncIterator[Batch]:
        """Run all stages; see `Pipeline.run`. With `encodes`, a batch may be an `EncodedBatch`."""
        rest = self._pipeline.stages[self._first_row_stage :]
        if encodes and wants_bson(rest):
            documents = self._encoded(source, run, with_documents=bool(rest))
        else:
            documents = self._documents(source, run)
        return self._pipeline.run(documents, run, skip_stages=self._first_row_stage)

    async def run_vectorized(self, source: Batches, run: Run) -> Batches:
        """Run only the vectorized stages."""
        streams = [source]
        paths = self._aggregated_paths()
        if paths is not None and self._pipeline.context.expressions.uses("combinedBatches"):
            streams.append(combined(source, paths))
        for stage in self.stages:
            streams += run.streams(stage.stage, stage.run, streams[-1])
        try:
            async for batch in streams[-1]:
                yield batch
        finally:
            for stream in reversed(streams):
                await close(stream)

    def _aggregated_paths(self) -> frozenset[str] | None:
        """Return the paths that are read, if all rows reach a `$group` or `$sort` one for one."""
        for at, each in enumerate(self.stages):
            if each.stage.name in ("$group", "$sort"):
                return needed_paths([stage.stage for stage in self.stages[: at + 1]])
            if not isinstance(each, Project):
                break
        return None

    async def _documents(self, source: Batches, run: Run) -> AsyncIterator[Batch]:
        batches = self.run_vectorized(source, run)
        needs = Needs.of(self._pipeline.stages[self._first_row_stage :])
        try:
            async for documents in materialized(batches, needs, run):
                yield documents
        finally:
            await close(batches)

    async def _encoded(
        self, source: Batches, run: Run, *, with_documents: bool
    ) -> AsyncIterator[Batch]:
        """Write the results as BSON. After each failure the steps shrink, until they do not pay."""
        batches, rows = self.run_vectorized(source, run), _ENCODED_ROWS_MAX
        try:
            async for batch in batches:
                start = 0
                while min(rows, len(batch) - start) >= _ENCODED_ROWS_MIN:
                    part = batch.take(slice(start, start + rows))
                    raws = attempt(encode_documents, part)
                    await run.ports.yield_point(rows)
                    if raws is None:
                        rows //= 4
                        continue
                    start, encoded = start + len(raws), EncodedBatch(raws)
                    encoded.documents = part.values() if with_documents else None
                    yield encoded
                rest = stream_of([batch.take(slice(start, None))])
                async for documents in materialized(rest, Needs(), run):
                    yield documents
        finally:
            await close(batches)

    def explain(self, *, with_statistics: bool) -> list[Document]:
        return [stage.explain(with_statistics=with_statistics) for stage in self.stages]


def projected(projection: Projection, batch: Column, env: Env) -> list[bytes] | None:
    """Apply the projection of a `find` and return BSON, or None if it cannot be vectorized."""
    project = Project(ProjectionStage("$project", projection.spec, projection), ())
    return encode_documents(project.transform(batch, env)) if project.is_supported else None


class SharedInput:
    """Documents that several executions read. Each of their columns is extracted once."""

    def __init__(self, documents: Batch) -> None:
        starts = range(0, len(documents), _SHARED_ROWS)
        self._batches = [batch_of(documents[at : at + _SHARED_ROWS]) for at in starts]

    def run(self, pipeline: Pipeline, run: Run) -> AsyncIterator[Batch]:
        return ColumnPipeline(pipeline).run(stream_of(self._batches.copy()), run)


def _vectorized(stage: Stage, later: Sequence[Stage]) -> ColumnStage[Any] | None:
    module = STAGES[stage.name].vectorized
    if module is None or stage.placeholders:
        return None
    forms = importlib.import_module(f"psdb_query.columnar.stages.{module}").STAGES
    vectorized: ColumnStage[Any] = forms[stage.name](stage, later)
    return vectorized if vectorized.is_supported else None
