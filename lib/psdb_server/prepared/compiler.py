"""Compilation of the parts of a statement through the statement cache.

A sort, a projection and the stages of a pipeline belong to a statement's shape. The operands and
array filters of an update, the constants of a pipeline update, a leading `$match` and the constants
of a simple one are parameters. A filter is cached with its constants, once it has been repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, Final, Literal, NamedTuple

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError, is_interruption, without_traceback
from psdb_base.scheduling.large_requests import is_large_operand
from psdb_base.scheduling.pausing import LARGE_BYTES, paced, pausable
from psdb_query.context import DEFAULT_CONTEXT, CompileContext
from psdb_query.filters import Filter, compile_filter
from psdb_query.filters.shapes import parameterize_simple
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projection import Projection, compile_projection
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.parameters import parameterize_stages
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.streaming.match import FilterStage, MatchStage
from psdb_query.stages.table import sub_pipelines
from psdb_query.updates import Update, compile_update
from psdb_query.updates.templates import UpdateTemplate, shape_of_update
from psdb_query.updates.update import PipelineUpdate
from psdb_server.optimizations import Optimizations
from psdb_server.prepared.field_lists import has_only_fields
from psdb_server.prepared.parts import PreparedParts

_SHARED_STAGES: Final = frozenset(
    (
        "$addFields", "$count", "$facet", "$group", "$limit", "$lookup", "$match",
        "$project", "$replaceRoot", "$replaceWith", "$set", "$skip", "$sort", "$sortByCount",
        "$unionWith", "$unset", "$unwind",
    )
)  # fmt: skip
"""The stages that are compiled in full before they run."""
_TEMPLATE_BYTES_MAX: Final = 16 * 1024
"""Parameterizing a pipeline update has no pause points."""
_STAGES_MAX: Final = 32
_DEPTH_MAX: Final = 3


class Compiler:
    """Compiles the parts of one statement, or takes them from its collection's cache.

    Each method raises the errors of the function that it replaces.
    """

    __slots__ = ("_cache", "_constants", "_optimizations", "_settings", "context")

    def __init__(
        self, optimizations: Optimizations, cache: PreparedParts | None, context: CompileContext
    ) -> None:
        self._constants = context.constants  # one request's, so no cached part may have them
        self.context = replace(context, constants=None) if context.constants else context
        self._optimizations = optimizations
        self._cache = cache if optimizations.allows("preparedStatements") else None
        self._settings: tuple[Any, ...] = (
            context.collation,
            frozenset(context.variables),
            context.api_strict,
            context.syntax,
            context.table_scans,
            context.skip_scans,
            context.vectorized,
            context.disabled,
            context.javascript is None,
            context.random is None,
        )

    @property
    def _is_shareable(self) -> bool:
        """Whether nothing compiled so far uses the script engine, which is one operation's."""
        scripts = self.context.javascript
        return scripts is None or not scripts.may_be_slow

    def _cache_for(self, spec: Any) -> PreparedParts | None:
        """Return None for a large part, whose key could not be built in one slice."""
        return None if self._cache is None or is_large_operand(spec) else self._cache

    def _get(self, key: tuple[Any, ...]) -> Any:
        assert self._cache is not None
        found = self._cache.get(key)
        if found is not None:
            self._optimizations.count("preparedStatements")
        return found

    @pausable
    def _part[T](self, kind: Any, spec: Any, build: Callable[[], T], *, has_constants: bool) -> T:
        """Return the part that was built from the same BSON, or build it."""
        cache = self._cache_for(spec)
        if cache is None or len(source := bson_codec.encode({"": spec})) >= LARGE_BYTES:
            return build()
        key = kind, source, self._settings
        part: T | None = self._get(key)
        if part is not None:
            return part
        part = build()
        if self._is_shareable and _is_reusable(part):
            if not has_constants or cache.is_repeated(source):
                cache.put(key, part, len(source))
                if isinstance(part, Filter):
                    part.cached_bytes = len(source)
        return part

    @pausable
    def filter(self, spec: Document) -> Filter:
        return self._part(
            "filter", spec, lambda: compile_filter(spec, self.context), has_constants=True
        )

    @pausable
    def sort(self, spec: Document) -> Sorter:
        return self._part(
            "sort", spec, lambda: compile_sort(spec, self.context), has_constants=False
        )

    @pausable
    def projection(self, spec: Document, chosen: Filter | None) -> Projection:
        is_plain = has_only_fields(spec)
        return self._part(
            "projection",
            dict(sorted(spec.items())) if is_plain else spec,
            lambda: compile_projection(spec, self.context, chosen),
            has_constants=not is_plain,
        )

    @pausable
    def update(
        self,
        spec: Any,
        array_filters: list[Document] | None,
        constants: Document | None,
        *,
        supplied: bool,
    ) -> Update:
        def build() -> Update:
            return compile_update(
                spec, self.context, array_filters, constants, upsert_supplied=supplied
            )

        if type(spec) is dict and not next(iter(spec), "").startswith("$"):
            return build()  # a replacement has nothing to compile
        cache = self._cache_for([spec, array_filters])
        if cache is None or constants is not None or supplied:
            return build()
        if type(spec) is list:
            bound = None if array_filters else self.pipeline_update(spec)
        else:
            bound = bind_update(cache, spec, self.context, array_filters)
        if bound is not None:
            return bound
        return self._part("update", [spec, array_filters], build, has_constants=True)

    @pausable
    def pipeline_update(self, spec: list[Any]) -> Update | None:
        """Return a pipeline update from the template of its shape.

        Return None if it has none, because it is long or invalid or needs the script engine.
        """
        cache, source = self._cache, bson_codec.encode({"": spec})
        if cache is None or len(source) > _TEMPLATE_BYTES_MAX or not self._is_shareable:
            return None
        stages, values = parameterize_stages(spec, source)
        shape = bson_codec.encode({"": stages}) if values else source
        # Without values, the same text refers to undefined variables.
        key = "pipeline update", shape, len(values), self._settings
        template: PipelineUpdate | Literal[False] | None = self._get(key)
        if template is None:
            try:
                template = PipelineUpdate(stages, self.context, dict.fromkeys(values))
            except MongoError as error:  # its message could quote the parameters
                if is_interruption(error):
                    raise
                without_traceback(error)
                return None
            cache.put(key, template := self._is_shareable and template, len(shape))
        return template.with_constants(values) if template else None

    @pausable
    def pipeline(self, spec: list[Any], db: str, name: str | None, place: str) -> Pipeline:
        """Compile a pipeline. One that needs the values of `let` as constants is not cached."""
        try:
            return self._shared_pipeline(spec, db, name, place)
        except MongoError as error:
            if not self._constants or is_interruption(error):
                raise
        context = replace(self.context, constants=self._constants)
        return compile_pipeline(spec, context, database=db, collection=name, place=place)

    @pausable
    def _shared_pipeline(self, spec: list[Any], db: str, name: str | None, place: str) -> Pipeline:
        """Compile a pipeline, of which a leading `$match` and the simple ones are parameters."""

        def build() -> Pipeline:
            return compile_pipeline(spec, self.context, database=db, collection=name, place=place)

        cache, kind = self._cache_for(spec), ("pipeline", db, name, place)
        if cache is None or not _are_shared(spec):
            return build()
        shapes = {at: shape for at, stage in enumerate(spec) if (shape := _match_shape(stage))}
        leading = None if 0 in shapes else self._leading_filter(spec)
        if leading is not None:
            # Imported lazily, like the optimizer: it needs many stage modules.
            from psdb_query.stages.emulation.sbe import supports_filter  # noqa: PLC0415

            is_slot_based = supports_filter(leading.spec, leading.tree)
            shapes = {0: (leading.paths, leading.dependencies, is_slot_based), **shapes}
        # The optimizer may merge or split a `$match`. The earlier ones can still have parameters.
        while shapes:
            rest = bson_codec.encode({"": [s for at, s in enumerate(spec) if at not in shapes]})
            if len(rest) >= LARGE_BYTES:
                return build()
            key = kind, *shapes.items(), rest, self._settings
            template: _PipelineTemplate | Literal[False] | None = self._get(key)
            if template is None:
                pipeline = build()
                if self._is_shareable and _is_reusable(pipeline):
                    size = len(bson_codec.encode({"": spec}))
                    cache.put(key, _template_of(pipeline, list(shapes)) or False, size)
                return pipeline
            if template:
                stages = list(template.pipeline.stages)
                for position, at in template.matches.items():
                    known = None if at else leading
                    stages[position] = MatchStage(known or self.filter(spec[at]["$match"]))
                return replace(template.pipeline, stages=tuple(stages), spec=tuple(spec))
            shapes.popitem()
        return self._part(kind, spec, build, has_constants=True)

    @pausable
    def _leading_filter(self, spec: list[Any]) -> Filter | None:
        """Return the filter of a leading `$match`, if only its paths matter to later stages."""
        if not spec or len(spec[0]) != 1 or type(spec[0].get("$match")) is not dict:
            return None
        try:
            found = self.filter(spec[0]["$match"])
        except MongoError as error:  # as a stage, it may have another error
            if is_interruption(error):
                raise
            without_traceback(error)
            return None
        is_special = found.is_trivial or found.is_costly or found.is_scripted
        return None if is_special or found.near or found.text else found


class _PipelineTemplate(NamedTuple):
    """A pipeline, and for each `$match` with parameters, its position and that in the request."""

    pipeline: Pipeline
    matches: dict[int, int]


def _template_of(pipeline: Pipeline, parameterized: list[int]) -> _PipelineTemplate | None:
    """Return None unless the optimizer has left each of some `$match` stages whole."""
    matches = {
        position: at
        for position, stage in enumerate(pipeline.stages)
        for at in parameterized
        if type(stage) is MatchStage and stage.spec is pipeline.spec[at]["$match"]
    }
    return _PipelineTemplate(pipeline, matches) if len(matches) == len(parameterized) else None


def _are_shared(stages: Any, depth: int = 0) -> bool:
    """Return whether a short pipeline, with its sub-pipelines, is compiled before it runs."""
    if type(stages) is not list or len(stages) > _STAGES_MAX or depth > _DEPTH_MAX:
        return False
    nested: list[Any] = []
    for stage in stages:
        if type(stage) is not dict or not _SHARED_STAGES.issuperset(stage):
            return False
        nested += sub_pipelines(stage)
    return all(_are_shared(each, depth + 1) for each in paced(nested, 8))


def _match_shape(stage: Document) -> Hashable | None:
    """Return the shape of a `$match` that is valid with any constants, or else None."""
    found = parameterize_simple(stage.get("$match")) if len(stage) == 1 else None
    # MongoDB's choice of an engine, which `sbe` emulates, depends on how `_id` is compared.
    return found and (found[0], len(stage["$match"]), type(stage["$match"].get("_id", {})) is dict)


def _is_reusable(part: Any) -> bool:
    """Return whether a part is independent of its request's filter and script engine."""
    if isinstance(part, Filter):
        return not part.is_scripted
    if isinstance(part, Pipeline):
        return all(_is_reusable(s.filter) for s in part.stages if isinstance(s, FilterStage))
    return not (isinstance(part, Projection) and part.needs_position)


def plain_projection(cache: PreparedParts, spec: Any) -> Projection:
    """Return a projection that needs no context. Raises ValueError unless it `has_only_fields`."""
    if not has_only_fields(spec):
        raise ValueError
    key = "fields", frozenset(spec.items())
    projection: Projection | None = cache.get(key)
    if projection is None:
        projection = compile_projection(spec, DEFAULT_CONTEXT)
        cache.put(key, projection, sum(map(len, spec)))
    return projection


@pausable
def bind_update(
    cache: PreparedParts,
    spec: Any,
    context: CompileContext,
    array_filters: list[Document] | None = None,
) -> Update | None:
    """Return an operator-style update from the template of its shape, or None if it has none.

    Raises MongoError if the update is invalid.
    """
    shape = shape_of_update(spec)
    if shape is None:
        return None
    template: UpdateTemplate | None = cache.get(("operators", shape))
    if template is None:
        template = UpdateTemplate(spec, context, array_filters)
        cache.put(("operators", shape), template, template.source_bytes)
    return template.bind(spec, context, array_filters)
