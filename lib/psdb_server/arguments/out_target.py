"""Validation of the collection that `$out` replaces, shared by shards and routers."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query.stages.output import OutTarget
from psdb_server.arguments.time_series import TIME_SERIES, time_series_options


def replacement_options(target: OutTarget, existing: Document | None) -> Document:
    """Return the options of the collection that `$out` creates to replace its target.

    `existing` holds the options of the target, or is None if the target does not exist. Raises
    MongoDB's error if the target is a view, is capped, or does not match the stage's `timeseries`.
    """
    if existing is None:
        return {} if target.time_series is None else {"timeseries": _time_series(target)}
    ns = f"{target.database}.{target.collection}"
    if target.time_series is not None and "timeseries" not in existing:
        raise MongoError(
            7268700,
            "Cannot create a time-series collection from a non time-series collection or view.",
        )
    if "viewOn" in existing:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"Namespace {ns} is a view, not a collection"
        )
    if existing.get("capped"):
        raise MongoError(17152, f"namespace '{ns}' is capped so it can't be used for $out")
    if target.time_series is not None and existing["timeseries"] != _time_series(target):
        raise MongoError(
            7406103,
            "Time-series options provided must match the existing time-series collection, "
            f"namespace '{ns}'",
        )
    return dict(existing)


def _time_series(target: OutTarget) -> Document:
    return time_series_options(TIME_SERIES(target.time_series, "$out.timeseries"))
