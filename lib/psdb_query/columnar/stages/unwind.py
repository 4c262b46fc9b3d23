"""Vectorized `$unwind`, which repeats row numbers instead of copying documents."""

from __future__ import annotations

from functools import reduce
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, LONG, MISSING, NULL, OBJECT, Column
from psdb_query.columnar.expressions.core import nullish
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import with_path
from psdb_query.columnar.segments import bounded_slices, owners_of, ranges
from psdb_query.columnar.stages.model import BATCH_ROWS_MAX, ColumnTransform
from psdb_query.context import Env
from psdb_query.expressions.core import PATH_PARTS_MAX
from psdb_query.stages.streaming.unwind import UnwindStage


class Unwind(ColumnTransform[UnwindStage]):
    @property
    def is_supported(self) -> bool:
        return (self.stage.index or "").count(".") + 1 < PATH_PARTS_MAX

    def split(self, batch: Column) -> list[Column]:
        _, lengths, _ = reduce(Column.field, self.stage.parts, batch).spans()
        return [batch.take(rows) for rows in bounded_slices(lengths, 2 * BATCH_ROWS_MAX)]

    def transform(self, batch: Column, env: Env) -> Column:  # noqa: ARG002
        stage = self.stage
        values = reduce(Column.field, stage.parts, batch)
        lengths, elements = values.elements()
        is_array = values.tags == ARRAY
        # These documents are output once, without an element.
        alone = (lengths == 0) & (stage.preserve | ~(is_array | nullish(values)))
        counts = lengths + alone
        rows = owners_of(counts)
        documents, is_alone = batch.take(rows), alone[rows]
        if alone.any():
            require(reduce(Column.field, stage.parts[:-1], documents).kinds == {OBJECT})
            unchanged = values.blank(is_array, MISSING).take(alone)
            parts = (np.flatnonzero(~is_alone), elements), (np.flatnonzero(is_alone), unchanged)
            elements = Column.scatter(parts, len(rows))
        documents = with_path(documents, stage.parts, elements)
        if stage.index is None:
            return documents
        positions = Column.uniform(LONG, ranges(np.zeros_like(counts), counts))
        return with_path(documents, stage.index.split("."), positions.blank(is_alone, NULL))


STAGES: Final = {"$unwind": Unwind}
