"""Stages that only select rows: `$match`, `$skip` and `$limit`."""

from __future__ import annotations

from functools import cached_property
from typing import Final

from psdb_query.columnar.column import Column
from psdb_query.columnar.filters import ColumnFilter
from psdb_query.columnar.stages.model import Batches, ColumnStage, ColumnTransform
from psdb_query.context import Env
from psdb_query.stages.match import MatchStage
from psdb_query.stages.model import Run
from psdb_query.stages.slicing import LimitStage, SkipStage


class Match(ColumnTransform[MatchStage]):
    @cached_property
    def _filter(self) -> ColumnFilter:
        return ColumnFilter(self.stage.filter)

    @property
    def is_supported(self) -> bool:
        return self._filter.rest is None and not self.stage.filter.is_costly

    def transform(self, batch: Column, env: Env) -> Column:
        return self._filter.select(batch, env)


class Skip(ColumnStage[SkipStage]):
    async def run(self, source: Batches, run: Run) -> Batches:  # noqa: ARG002
        remaining = self.stage.count
        async for batch in source:
            self.vectorized_rows += len(batch)
            if remaining < len(batch):
                yield batch.take(slice(remaining, None))
            remaining = max(0, remaining - len(batch))


class Limit(ColumnStage[LimitStage]):
    async def run(self, source: Batches, run: Run) -> Batches:  # noqa: ARG002
        remaining = self.stage.count
        async for batch in source:
            self.vectorized_rows += len(batch)
            yield batch.take(slice(remaining))
            remaining -= len(batch)
            if remaining <= 0:
                return


STAGES: Final = {"$limit": Limit, "$match": Match, "$skip": Skip}
