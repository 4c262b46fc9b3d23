"""Recognizes the joins whose queries skip most of a time series, although no index serves them."""

from __future__ import annotations

from psdb_query.stages.joins.views import ExpandedView, stored_of
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import ForeignSource, TimeSeries
from psdb_query.stages.sort import SortStage


def series_of(foreign: ForeignSource) -> TimeSeries | None:
    """Return the time series that a collection is, or that a view reads."""
    return stored_of(foreign).time_series


def series_length(foreign: ForeignSource, path: str) -> int:
    """Return the `TimeSeries.series_length` for a path of a collection or view."""
    stored = foreign.stored_path(path) if isinstance(foreign, ExpandedView) else path
    series = series_of(foreign)
    return 0 if series is None or stored is None else series.series_length(stored)


async def skips_by_time(foreign: ForeignSource, query: Pipeline) -> bool:
    """Return whether a query has a condition or a top-k sort on the time, and no index.

    An index would return the matches in another order than a full read does.
    """
    if (series := series_of(foreign)) is None:
        return False
    stored, time = stored_of(foreign), series.time_field
    filters = [stage for stage in (query.match, query.prefilter) if stage is not None]
    paths = {path for stage in filters for path in stage.filter.paths}
    later = next((stage for stage in query.stages[len(filters) :] if not stage.one_to_one), None)
    is_bounded = time in paths
    if isinstance(later, SortStage):
        is_bounded |= later.limit is not None and time in later.sorter.paths
        paths.update(later.sorter.paths)
    if not is_bounded or query.needs_index:
        return False
    # An `$elemMatch` on a path can select an index on a field of its elements.
    if any(f"{each}.".startswith(f"{path}.") for each in series.indexed_paths for path in paths):
        return False
    collation = query.context.expressions.collation
    for path in sorted(paths):  # a wildcard index serves paths that it does not name
        if await stored.is_indexed(path, [0], collation):
            return False
    return True
