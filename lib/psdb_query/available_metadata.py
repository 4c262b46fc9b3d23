"""Checks that a query reads only metadata, such as scores and distances, that it produces."""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.meta import check_score_details
from psdb_query.stages.pipeline import Pipeline

_NOT_AVAILABLE: Final = 40218


@pausable
def check_metadata(pipeline: Pipeline) -> None:
    """Reject `$meta` scores, distances and sort keys that no earlier stage produces."""
    if pipeline.source_stage is not None or not pipeline.dependencies.metadata:
        return
    wanted, names = pipeline.dependencies.metadata, {stage.name for stage in pipeline.stages}
    if "$_internalUnwrapScore" in names:
        check_score_details(wanted, pipeline.spec)
        wanted -= {"score", "scoreDetails", "searchScore", "vectorSearchScore"}
    check_search_scores(wanted)
    if wanted & {"score", "scoreDetails", "textScore"}:
        check_text_score(pipeline)
    if "$geoNear" not in names:
        check_distance(wanted)
    if "sortKey" in wanted and names.isdisjoint(("$geoNear", "$sample", "$sort")):
        raise MongoError(Code.BAD_VALUE, "cannot use sortKey $meta projection without a sort")


def check_distance(wanted: AbstractSet[str]) -> None:
    """Raise error 40218 if a query without a near condition requests distance metadata."""
    for kind, name in (("geoNearDistance", "distance"), ("geoNearPoint", "point")):
        if kind in wanted:
            raise MongoError(
                _NOT_AVAILABLE, f"query requires $geoNear {name} metadata, but it is not available"
            )


def check_search_scores(wanted: AbstractSet[str]) -> None:
    """Raise error 40218 if a query without a search stage requests the score of one."""
    for kind, stage in (("searchScore", "$search"), ("vectorSearchScore", "$vectorSearch")):
        if kind in wanted:
            raise MongoError(
                _NOT_AVAILABLE, f"query requires {stage} score metadata, but it is not available"
            )


def check_text_score(pipeline: Pipeline) -> None:
    """Raise error 40218 unless a pipeline, which needs a text score, begins with `$text`."""
    if pipeline.match is None or not pipeline.match.is_text:
        raise no_score()


def no_score() -> MongoError:
    """Return the error for a query that requests a score but has no `$text`."""
    return MongoError(_NOT_AVAILABLE, "query requires text score metadata, but it is not available")
