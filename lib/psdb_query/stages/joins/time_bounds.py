"""Recognizes the joins whose queries can skip most of a time series without an index."""

from __future__ import annotations

from psdb_query.stages.joins.foreign_source import ForeignSource, TimeSeries
from psdb_query.stages.joins.views import stored_of, stored_path_of
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.sort import SortStage


def series_of(foreign: ForeignSource) -> TimeSeries | None:
    """Return the time series that a collection is, or that a view reads."""
    return stored_of(foreign).time_series


def series_length(foreign: ForeignSource, path: str) -> int:
    """Return the `TimeSeries.series_length` for a path of a collection or view."""
    series, stored = series_of(foreign), stored_path_of(foreign, path)
    return 0 if series is None or stored is None else series.series_length(stored)


def bounds_time(foreign: ForeignSource, query: Pipeline) -> bool:
    """Return whether a query has a condition or a top-k sort on the time of a series."""
    if (series := series_of(foreign)) is None or query.needs_index:
        return False
    filters = [stage for stage in (query.match, query.prefilter) if stage is not None]
    if any(series.time_field in stage.filter.paths for stage in filters):
        return True
    later = next((stage for stage in query.stages[len(filters) :] if not stage.one_to_one), None)
    if not isinstance(later, SortStage) or later.limit is None:
        return False
    return series.time_field in later.sorter.paths
