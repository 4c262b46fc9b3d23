"""The fields that the shards send to a router."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from psdb_query.stages.model import Stage, StageContext
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.streaming.projection import PARSERS

_PROJECTED_FIELDS_MAX: Final = 64


def needed_fields(stages: Sequence[Stage]) -> list[str] | None:
    """Return the top-level fields that stages read, or None if they get whole documents."""
    paths = needed_paths(stages)
    names = sorted({path.partition(".")[0] for path in paths or ()})
    is_whole = len(names) > _PROJECTED_FIELDS_MAX or any(name[:1] in ("", "$") for name in names)
    return None if paths is None or is_whole else names


def projection_for(stages: Sequence[Stage], context: StageContext) -> list[Stage]:
    """Return a `$project` that drops what some stages do not read, or nothing."""
    names = needed_fields(stages)
    if names is None or not context.expressions.uses("shardProjection"):
        return []
    return PARSERS["$project"]({"_id": not names} | dict.fromkeys(names, True), context)
