"""Vectorized projections. They compute the new fields, and leave the documents encoded."""

from __future__ import annotations

from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, IN_HEAP, MISSING, OBJECT, Column
from psdb_query.columnar.expressions.core import (
    ColumnScope,
    evaluate,
    is_vectorizable,
    kept_elements,
)
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import with_fields
from psdb_query.columnar.segments import owners_of
from psdb_query.columnar.stages.model import ColumnTransform
from psdb_query.context import Env
from psdb_query.projections import tree
from psdb_query.projections.execute import has_computed
from psdb_query.stages.streaming.projection import ProjectionStage, ReplaceRootStage


class Project(ColumnTransform[ProjectionStage]):
    """Follows the steps of `psdb_query.projections.execute`."""

    @property
    def is_supported(self) -> bool:
        return all(
            is_vectorizable(leaf.expression)
            if isinstance(leaf, tree.Compute)
            else isinstance(leaf, (tree.Drop, tree.Keep))
            for _, leaf in self.stage.projection.leaves
        )

    def transform(self, batch: Column, env: Env) -> Column:
        if self.stage.appended:
            absent = dict.fromkeys(self.stage.appended, Column.filled(MISSING, len(batch)))
            batch = with_fields(batch, absent, None)
        return self._reshaped(batch, self.stage.projection.tree, ColumnScope(batch, env))

    def _reshaped(self, objects: Column, fields: tree.Fields, scope: ColumnScope) -> Column:
        kept, changed = set(), {}
        for name, child in fields.children.items():
            match child:
                case tree.Keep():
                    kept.add(name)
                case tree.Drop():
                    changed[name] = Column.filled(MISSING, len(objects))
                case tree.Compute():
                    changed[name] = evaluate(child.expression, scope)
                    if self.stage.checks_expansion:  # only a nested value can grow exponentially
                        require(changed[name].kinds.isdisjoint(IN_HEAP))
                case tree.Fields():
                    kept.add(name)
                    changed[name] = self._nested(objects.field(name), child, scope)
        return with_fields(objects, changed, frozenset(kept) if self._is_inclusion else None)

    def _nested(self, values: Column, fields: tree.Fields, scope: ColumnScope) -> Column:
        """Project the objects in a column, also those within arrays."""
        others = values.tags != OBJECT
        reshaped = self._reshaped(values, fields, scope)
        if not has_computed(fields) and self._is_inclusion:
            reshaped = reshaped.blank(others, MISSING)
        elif not has_computed(fields):
            reshaped = reshaped.replaced(np.flatnonzero(others), values.take(others))
        if ARRAY not in values.kinds:
            return reshaped
        rows = np.flatnonzero(values.tags == ARRAY)
        lengths, elements = values.take(rows).elements()
        elements = self._nested(elements, fields, scope.take(rows[owners_of(lengths)]))
        return reshaped.replaced(rows, kept_elements(lengths, elements, elements.tags != MISSING))

    @property
    def _is_inclusion(self) -> bool:
        return self.stage.projection.kind == "inclusion"


class ReplaceRoot(ColumnTransform[ReplaceRootStage]):
    @property
    def is_supported(self) -> bool:
        return is_vectorizable(self.stage.expression) and not self.stage.checks_expansion

    def transform(self, batch: Column, env: Env) -> Column:
        roots = evaluate(self.stage.expression, ColumnScope(batch, env))
        require(roots.kinds == {OBJECT})
        return roots


STAGES: Final = {
    "$addFields": Project,
    "$project": Project,
    "$replaceRoot": ReplaceRoot,
    "$set": Project,
    "$unset": Project,
}
