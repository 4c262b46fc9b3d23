"""Vectorized projections. They compute the new fields, and leave the documents encoded."""

from __future__ import annotations

from itertools import starmap
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar import filters
from psdb_query.columnar.column import ARRAY, IN_HEAP, MISSING, OBJECT, Column
from psdb_query.columnar.expressions.core import (
    ColumnScope,
    evaluate,
    is_vectorizable,
    kept_elements,
)
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import arrays, with_fields
from psdb_query.columnar.segments import owners_of, ranges
from psdb_query.columnar.stages.model import ColumnTransform
from psdb_query.context import Env
from psdb_query.projections import tree
from psdb_query.projections.execute import has_computed, slice_array
from psdb_query.stages.streaming.projection import ProjectionStage, ReplaceRootStage


class Project(ColumnTransform[ProjectionStage]):
    """Follows the steps of `psdb_query.projections.execute`."""

    @property
    def is_supported(self) -> bool:
        return all(starmap(_is_supported, self.stage.projection.leaves))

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
                case tree.Slice():
                    kept.add(name)
                    changed[name] = _sliced(objects.field(name), child)
                case tree.ElemMatch():
                    changed[name] = _first_match(objects.field(name), child)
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


def _is_supported(path: str, leaf: tree.Leaf) -> bool:
    match leaf:
        case tree.Compute():
            return is_vectorizable(leaf.expression)
        case tree.ElemMatch():
            return filters.is_supported(leaf.node)
        case tree.Slice():
            return "." not in path
    return isinstance(leaf, (tree.Drop, tree.Keep))


def _sliced(values: Column, leaf: tree.Slice) -> Column:
    """Apply `slice_array` to the positions of an array of each length."""
    rows = np.flatnonzero(values.tags == ARRAY)
    starts, lengths, elements = values.take(rows).spans()
    distinct, codes = np.unique(lengths, return_inverse=True)
    kept = [slice_array(range(length), leaf.skip, leaf.limit) for length in distinct.tolist()]
    firsts, counts = (
        np.array(part, np.int64)[codes]
        for part in ([each.start for each in kept], list(map(len, kept)))
    )
    return values.replaced(rows, arrays(counts, elements.take(ranges(starts + firsts, counts))))


def _first_match(values: Column, leaf: tree.ElemMatch) -> Column:
    lengths, elements = values.elements()
    matches = np.flatnonzero(filters.element_test(leaf.node, leaf.context)(elements))
    rows, first = np.unique(owners_of(lengths)[matches], return_index=True)
    found = arrays(np.ones_like(rows), elements.take(matches[first]))
    return Column.filled(MISSING, len(values)).replaced(rows, found)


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
