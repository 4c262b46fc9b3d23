"""Validation of the collection that `$out` replaces, shared by shards and routers."""

from __future__ import annotations

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_query.stages.output_targets import OutTarget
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


def check_unchanged(ns: str, before: Document, now: Document) -> None:
    """Raise CommandFailed (125) if replacing the target would discard a change made meanwhile.

    Args:
        before, now: The target's `options` and `indexes`, both empty if it does not exist.
    """
    for part in ("options", "indexes"):
        if _unordered(before[part]) != _unordered(now[part]):
            raise MongoError(
                Code.COMMAND_FAILED,
                f"{'collection options' if part == 'options' else part} of target collection {ns} "
                f"changed during processing. Original {part}: {text_of(before[part])}, "
                f"new {part}: {text_of(now[part])}",
            )


def _unordered(part: Document | list[Document]) -> set[bytes]:
    """Return options or index specifications in a form that ignores the order of their fields."""
    specs = part if isinstance(part, list) else [part]
    return {order.key(dict(sorted(spec.items()))) for spec in specs}
