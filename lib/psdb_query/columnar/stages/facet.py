"""Vectorized `$facet`, whose sub-pipelines share each batch and its loaded columns."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from psdb_base.documents.values import Document
from psdb_query.columnar.column import batch_of
from psdb_query.columnar.pipeline import ColumnPipeline
from psdb_query.columnar.stages.model import Batches, ColumnStage
from psdb_query.stages.grouping.facet import FacetStage
from psdb_query.stages.model import Run, Stage


class Facet(ColumnStage[FacetStage]):
    is_final = True

    def __init__(self, stage: FacetStage, later: Sequence[Stage]) -> None:
        super().__init__(stage, later)
        self._branches = {name: ColumnPipeline(branch) for name, branch in stage.pipelines.items()}

    async def run(self, source: Batches, run: Run) -> Batches:
        yield batch_of([await self.stage.gather(source, run, self._branches)])

    def explain(self, *, with_statistics: bool) -> Document:
        branches = {
            name: branch.explain(with_statistics=with_statistics)
            for name, branch in self._branches.items()
        }
        return {"stage": self.stage.name, "facets": branches}


STAGES: Final = {"$facet": Facet}
