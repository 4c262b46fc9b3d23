"""Execution of a pipeline whose leading stages are vectorized and whose other stages read rows."""

from __future__ import annotations

import importlib
from collections.abc import AsyncIterator, Sequence
from typing import Any

from msgspec.structs import replace

from psdb_base.values import Document
from psdb_query.columnar.stages.model import Batches, ColumnStage, Needs, materialized
from psdb_query.stages.model import Run, Stage, close
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.table import STAGES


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
        has_collation = pipeline.context.expressions.collation is not None
        candidates = () if has_collation else pipeline.stages[skip_stages:]
        self.stages: list[ColumnStage[Any]] = []
        for at, stage in enumerate(candidates):
            vectorized = _vectorized(stage, candidates[at + 1 :])
            if vectorized is None:
                break
            self.stages.append(vectorized)
            if vectorized.is_final:
                break
        self._first_row_stage = skip_stages + len(self.stages)

    def run(self, source: Batches, run: Run) -> AsyncIterator[Batch]:
        """Run all stages; see `Pipeline.run`."""
        documents = self._documents(source, run)
        return self._pipeline.run(documents, run, skip_stages=self._first_row_stage)

    async def run_vectorized(self, source: Batches, run: Run) -> Batches:
        """Run only the vectorized stages."""
        streams = [source]
        for stage in self.stages:
            is_limited = any(later.name == "$limit" for later in stage.later)
            streams.append(
                stage.run(streams[-1], replace(run, limited=True) if is_limited else run)
            )
        try:
            async for batch in streams[-1]:
                yield batch
        finally:
            for stream in reversed(streams):
                await close(stream)

    async def _documents(self, source: Batches, run: Run) -> AsyncIterator[Batch]:
        batches = self.run_vectorized(source, run)
        needs = Needs.of(self._pipeline.stages[self._first_row_stage :])
        try:
            async for documents in materialized(batches, needs, run):
                yield documents
        finally:
            await close(batches)

    def explain(self, *, with_statistics: bool) -> list[Document]:
        return [stage.explain(with_statistics=with_statistics) for stage in self.stages]


def _vectorized(stage: Stage, later: Sequence[Stage]) -> ColumnStage[Any] | None:
    module = STAGES[stage.name].vectorized
    if module is None or stage.placeholders:
        return None
    forms = importlib.import_module(f"psdb_query.columnar.stages.{module}").STAGES
    vectorized: ColumnStage[Any] = forms[stage.name](stage, later)
    return vectorized if vectorized.is_supported else None
