"""The merging of segments."""

from __future__ import annotations

from itertools import groupby
from typing import Any

from msgspec import msgpack

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, joined
from psdb_query.search.segments.builders import ROW_BUILDERS, column_of
from psdb_query.search.segments.columns import Column, SparseColumn
from psdb_query.search.segments.paged import packed
from psdb_query.search.segments.segment import (
    ROOT,
    Columns,
    Nesting,
    Segment,
    SegmentView,
    segment_of,
)


def _renumbered(views: list[SegmentView], level: int) -> list[Array]:
    """Return for each view the new number of each document, or -1 if it is deleted."""
    numbers, base = [], 0
    for view in views:
        live = view.live(level)
        numbers.append(np.where(live, live.cumsum(dtype=np.int32) + (base - 1), -1))
        base += int(np.count_nonzero(live))
    return numbers


def merge_segments(views: list[SegmentView]) -> Segment:
    """Return a segment of the live documents, in their present order."""
    parent_levels = {
        level: nesting.parent_level
        for view in views
        for level, nesting in view.segment.nestings.items()
    }
    numbers = {level: _renumbered(views, level) for level in (ROOT, *parent_levels)}
    nestings = {}
    for level, parent_level in parent_levels.items():
        parents, roots = [], []
        for at, view in enumerate(views):
            if (nesting := view.segment.nestings.get(level)) is not None:
                parents.append(numbers[parent_level][at][nesting.parents.read()[view.live(level)]])
                roots.append(numbers[ROOT][at][nesting.roots.read()[view.live(level)]])
        nestings[level] = Nesting(parent_level, packed(joined(parents)), packed(joined(roots)))
    sources: dict[tuple[int, str, str], list[tuple[Any, Array]]] = {}
    for at, view in enumerate(views):
        for level, paths in view.segment.columns.items():
            for path, kinds in paths.items():
                for kind, column in kinds.items():
                    sources.setdefault((level, path, kind), []).append((column, numbers[level][at]))
                pace(2)
    columns: Columns = {}
    for (level, path, kind), group in sources.items():
        if (merged := _merge_columns(group)) is not None:
            columns.setdefault(level, {}).setdefault(path, {})[kind] = merged
        pace(10 * len(group))
    keys = joined([view.segment.keys.read()[view.live()] for view in views])
    fingerprints = joined([view.segment.fingerprints.read()[view.live()] for view in views])
    return segment_of(keys, fingerprints, nestings, columns)


def _merge_columns(sources: list[tuple[Any, Array]]) -> Column | None:
    """Return the merged column, or None if it is empty. Adjacent sparse ones are joined by row."""
    arrays = []
    for name, group in groupby(sources, lambda source: _builder_name(source[0])):
        adjacent = list(group)
        if name is None:
            arrays += adjacent
            continue
        builder, last = ROW_BUILDERS[name](), -1
        for column, numbers in adjacent:
            for doc, *rest in msgpack.decode(column.rows):
                if (number := numbers.item(doc)) >= 0:
                    builder.add_row(last := number, *rest)
            pace(len(column.rows) // 4)
        if len(adjacent) == len(sources):
            return column_of(builder)
        if last >= 0:
            arrays.append((builder.seal(), np.arange(last + 1)))
    if not arrays:
        return None
    pace(100 * len(arrays))
    merged = arrays[0][0].merge(arrays)
    return merged if len(merged.docs) else None


def _builder_name(column: Column) -> str | None:
    return column.builder if type(column) is SparseColumn else None
