"""Pipeline compiler: parses the stages, validates their positions and runs the optimizer."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterable
from functools import cache
from typing import TYPE_CHECKING, Any, Final, cast

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.limits import PIPELINE_STAGES_MAX
from psdb_base.mongodb_versions import LATEST, OLDEST
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import paced
from psdb_query import older_versions
from psdb_query.context import CompileContext
from psdb_query.dependencies import SEARCH_META, Dependencies
from psdb_query.repeated_arguments import combine_arguments
from psdb_query.sizes import GUARDED_STAGES
from psdb_query.stages.model import (
    SELECTING_STAGES,
    SUB_PIPELINE_DEPTH_MAX,
    Stage,
    StageContext,
    Transform,
)
from psdb_query.stages.namespaces import has_valid_namespaces
from psdb_query.stages.pipeline import Pipeline, needed_paths
from psdb_query.stages.table import STAGES, UNKNOWN, find_stage, stage_name, sub_pipelines

if TYPE_CHECKING:
    from psdb_query.stages.grouping.facet import FacetStage
    from psdb_query.stages.search import SearchStage

_PLACE_ERRORS: Final = {
    "$facet": (40600, "{name} is not allowed to be used within a $facet stage"),
    "$lookup": (51047, "{name} is not allowed within a $lookup's sub-pipeline"),
    "$unionWith": (31441, "{name} is not allowed within a $unionWith's sub-pipeline"),
    "update": (
        int(Code.INVALID_OPTIONS), "{name} is not allowed to be used within an update",
    ),
    "view": (
        int(Code.OPTION_NOT_SUPPORTED_ON_VIEW),
        (
            "The aggregation stage {name} in location {at} of the pipeline cannot be used in the "
            "view definition"
        ),
    ),
}  # fmt: skip

_import_module: Final = cache(importlib.import_module)
_METADATA_OF: Final = {"$sample": ("randVal", "sortKey"), "$sort": ("sortKey",)}

_SHALLOW_STAGES_MAX: Final = 100
_STAGE_FRAMES: Final = 3
"""The stack frames of a running stage."""
_CLASSIC_ENGINE_PLACES: Final = ("$facet", "$lookup", "update")
"""Kinds of pipeline that MongoDB never runs in its slot-based execution engine."""


def compile_pipeline(
    spec: Any,
    ctx: CompileContext,
    *,
    database: str = "",
    collection: str | None = "",
    place: str = "top",
    depth: int = 0,
    optimize: bool = True,
) -> Pipeline:
    """Compile a list of stage specifications.

    Args:
        spec: The pipeline as the client sent it.
        ctx: The context for its expressions and filters.
        database: The database of the command.
        collection: The collection of the command, or None for `{aggregate: 1}`.
        place: Where the pipeline occurs: `top`, `view`, `update`, the name of the enclosing stage
            (such as `$facet`), or `internal` if another server has already validated it.
        depth: The nesting depth. More than 20 raises MaxSubPipelineDepthExceeded (232).
        optimize: Whether to reorder and merge stages. The results are the same either way.

    Raises:
        MongoError: With MongoDB's code, if the pipeline is malformed or too long, or if a stage is
            unknown, invalid or not allowed in its position.
    """
    if depth > SUB_PIPELINE_DEPTH_MAX:
        raise MongoError(
            Code.MAX_SUB_PIPELINE_DEPTH_EXCEEDED,
            f"Maximum number of nested sub-pipelines exceeded. Limit is {SUB_PIPELINE_DEPTH_MAX}",
        )
    elements = _elements(spec)
    reported: set[str] = set()
    own = replace(_scope_search_meta(ctx, elements, place), report=reported.update)
    context = StageContext(own, database, collection, place, depth, compile_pipeline)
    stages, of_stages = _parse_stages(elements, context, reported)
    dependencies = Dependencies.of([each.names for each in of_stages])
    ctx.report(dependencies.inherited_by(place))
    _check_places(elements, context)
    _check_text(stages)
    if optimize:
        # Imported lazily: the optimizer imports many stage modules, which takes 13 ms.
        from psdb_query import optimizer
        from psdb_query.stages.emulation import sbe

        stages = optimizer.optimize(stages, context)
        if place not in _CLASSIC_ENGINE_PLACES:
            sbe.emulate(stages)
    _check_near(stages)
    if stages and STAGES[stages[0].name].searches:
        cast("SearchStage", stages[0]).precede(stages[1:], elements[1:], of_stages[1:])
    _enable_expansion_checks(stages, depth)
    _enable_metadata(stages, dependencies.metadata)
    if len(stages) > 1:
        from psdb_query.stages.emulation import field_order

        field_order.emulate(stages)
    if len(stages) > _SHALLOW_STAGES_MAX:  # each stage calls the previous one
        sys.setrecursionlimit(max(sys.getrecursionlimit(), 1000 + _STAGE_FRAMES * len(stages)))
    paths = needed_paths(stages)
    return retain(Pipeline(tuple(stages), tuple(elements), paths, context, dependencies, of_stages))


def _scope_search_meta(ctx: CompileContext, elements: list[Document], place: str) -> CompileContext:
    """Make `$$SEARCH_META` visible after a `$search`, but not in pipelines on other documents."""
    if elements and "$search" in elements[0]:
        return ctx.binding(SEARCH_META)
    if SEARCH_META in ctx.variables and place in ("$lookup", "$unionWith"):
        return replace(ctx, variables=ctx.variables - {SEARCH_META})
    return ctx


def _enable_expansion_checks(stages: list[Stage], depth: int) -> None:
    """Enable size checks in long or nested pipelines, where each stage may double a document."""
    shaping = [stage for stage in stages if isinstance(stage, Transform) and stage.name != "$match"]
    if len(shaping) > GUARDED_STAGES or depth:
        for stage in shaping:
            stage.checks_expansion = stage.may_expand
    first = next((stage for stage in stages if stage.name not in SELECTING_STAGES), None)
    if first is not None and first.name == "$facet" and not depth:
        cast("FacetStage", first).checks_expansion = False


def _enable_metadata(stages: list[Stage], wanted: frozenset[str]) -> None:
    """Make `$sort` and `$sample` record their keys if the pipeline reads them with `$meta`."""
    for stage in stages:
        stage.sets_metadata = not wanted.isdisjoint(_METADATA_OF.get(stage.name, ()))


def _elements(spec: Any) -> list[Document]:
    if type(spec) is not list:
        raise MongoError(Code.TYPE_MISMATCH, "'pipeline' option must be specified as an array")
    if len(spec) > PIPELINE_STAGES_MAX:
        raise MongoError(
            7749501, f"Pipeline length must be no longer than {PIPELINE_STAGES_MAX} stages"
        )
    for element in spec:
        if type(element) is not dict:
            raise MongoError(
                Code.TYPE_MISMATCH, "Each element of the 'pipeline' array must be an object"
            )
    return spec


def _parse_stages(
    elements: list[Any], context: StageContext, reported: set[str]
) -> tuple[list[Stage], tuple[Dependencies, ...]]:
    """Parse all stages, and return what each element has added to `reported`.

    As in MongoDB, an unknown stage or a malformed reference to a collection is reported first,
    then other syntax errors, and then the errors of constant folding.
    """
    stages, dependencies = [], []
    try:
        for element in paced(elements, 100):
            stages += _parse_stage(element, context)
            dependencies.append(Dependencies(frozenset(reported)))
            reported.clear()
    except MongoError as error:
        if is_interruption(error):
            raise
        if not context.depth:
            for element in elements:
                if not has_valid_namespaces(element, context.database):
                    _parse_stage(element, context)
        if context.expressions.fold_raises and not context.depth:
            deferring = replace(context.expressions, fold_raises=False)
            _parse_stages(elements, replace(context, expressions=deferring), reported)
        raise
    return stages, tuple(dependencies)


def _parse_stage(element: Document, context: StageContext) -> list[Stage]:
    name = stage_name(element)
    spec = combine_arguments(name, element[name])
    row = find_stage(name)
    unknown = row.disabled_code if context.expressions.syntax > OLDEST else UNKNOWN
    context.expressions.require(row.since, f"stage {name}", unknown, api_v1=row.api_v1)
    if context.expressions.syntax < LATEST:
        older_versions.check_options(name, spec, context.expressions)
    module = _import_module(f"psdb_query.stages.{row.module}")
    stages: list[Stage] = module.PARSERS[name](spec, context)
    if (
        name in _SERVER_WIDE_STAGES
        and context.collection is not None
        and context.place != "internal"
    ):
        raise MongoError(Code.INVALID_NAMESPACE, _SERVER_WIDE_STAGES[name].format(name=name))
    return stages


_ADMIN: Final = "{name} must be run against the 'admin' database with {{aggregate: 1}}"
_SERVER_WIDE_STAGES: Final = {
    "$currentOp": _ADMIN,
    "$listLocalSessions": (
        "{name} must be run against the database with {{aggregate: 1}}, not a collection"
    ),
    "$listSampledQueries": _ADMIN,
    "$queryStats": _ADMIN,
}
"""Error messages of the server-wide stages, which reject a collection in any position."""


def _allowed(name: str, place: str) -> bool:
    row = STAGES[name]
    allowed = {
        "$facet": row.in_facet,
        "$lookup": row.in_sub_pipeline and row.in_lookup,
        "$unionWith": row.in_sub_pipeline,
        "update": row.in_update,
        "view": row.in_view,
    }
    return allowed.get(place, True)


def _check_places(elements: list[Document], context: StageContext) -> None:
    names = [next(iter(element)) for element in elements]
    place = context.place
    if place == "internal":
        return
    for at, name in enumerate(names):
        if not _allowed(name, place) or (
            place == "$facet" and _contains_non_facet_stage(elements[at])
        ):
            code, message = _PLACE_ERRORS[place]
            raise MongoError(code, message.format(name=name, at=at))
        if STAGES[name].first_only and at != 0:
            raise STAGES[name].not_first_error(name)
        if STAGES[name].last_only and at != len(names) - 1:
            raise MongoError(40601, f"{name} can only be the final stage in the pipeline")
        if STAGES[name].of_change_streams and names[0] != "$changeStream":
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"{name} can only be used in a $changeStream pipeline"
            )
    if place == "top":
        _check_namespace(names, context.collection)
    elif names and context.collection and STAGES[names[0]].collectionless:
        raise _collectionless_error(names[0])


def _contains_non_facet_stage(element: Document) -> bool:
    """Return whether a stage's sub-pipeline contains a stage that `$facet` does not allow."""
    return any(
        not STAGES[stage_name(inner)].in_facet or _contains_non_facet_stage(inner)
        for pipeline in sub_pipelines(element)
        for inner in pipeline or ()
    )


def _collectionless_error(name: str) -> MongoError:
    return MongoError(Code.INVALID_NAMESPACE, f"'{name}' can only be run with {{aggregate: 1}}")


def _check_namespace(names: list[str], collection: str | None) -> None:
    if not names:
        if collection is None:
            raise MongoError(
                Code.INVALID_NAMESPACE, "{aggregate: 1} is not valid for an empty pipeline."
            )
        return
    first = names[0]
    if STAGES[first].of_database:
        return
    collectionless = STAGES[first].collectionless
    if collection is None and not collectionless:
        raise MongoError(
            Code.INVALID_NAMESPACE,
            f"{{aggregate: 1}} is not valid for '{first}'; a collection is required.",
        )
    if collection is not None and collectionless:
        raise _collectionless_error(first)


def _check_near(stages: list[Stage]) -> None:
    if any(stage.name == "$geoNear" for stage in stages[1:]):
        raise MongoError(
            40603,
            "$geoNear was not the first stage in the pipeline after optimization. Is optimization "
            "disabled or inhibited?",
        )


def _check_text(stages: Iterable[Stage]) -> None:
    for at, stage in enumerate(stages):
        if at and getattr(stage, "is_text", False):
            raise MongoError(17313, "$match with $text is only allowed as the first pipeline stage")
