"""Compilation of the parts of a statement through the statement cache.

A sort, a projection and the stages after a leading `$match` belong to a statement's shape, and are
cached at once. An update is cached by its operators and paths, and takes its operands as
parameters. A filter that has no lookup is cached with its constants, once it has been repeated.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.large_requests import is_large_request
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.context import DEFAULT_CONTEXT, CompileContext
from psdb_query.filters import Filter, compile_filter
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projection import Projection, compile_projection
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.streaming.match import MatchStage
from psdb_query.updates import Update, compile_update
from psdb_query.updates.templates import UpdateTemplate, shape_of_update
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.planning.conditions import SIMPLE_KINDS, parameterize
from psdb_shardsvr.planning.statement_cache import StatementCache, cache_of
from psdb_store.records.collection import Collection

T = TypeVar("T")

_SHARED_STAGES: Final = frozenset(
    (
        "$addFields", "$count", "$group", "$limit", "$lookup", "$match", "$project", "$replaceRoot",
        "$replaceWith", "$set", "$skip", "$sort", "$sortByCount", "$unset", "$unwind",
    )
)  # fmt: skip
"""The stages that are compiled in full before they run, if they have no sub-pipeline."""
_FLAG_TYPES: Final = frozenset((bool, float, int, Int64))
_PROJECTED_FIELDS_MAX: Final = 256
_SUB_PIPELINE: Final = b"\x04pipeline\0"


class Compiler:
    """Compiles the parts of one statement, or takes them from its collection's cache.

    Each method raises the errors of the function that it replaces.
    """

    __slots__ = ("_cache", "_optimizations", "_settings", "context")

    def __init__(
        self, optimizations: Optimizations, collection: Collection | None, context: CompileContext
    ) -> None:
        self.context = context
        self._optimizations = optimizations
        self._cache: StatementCache | None = None
        if collection is not None and optimizations.allows("preparedStatements"):
            self._cache = None if is_large_request() else cache_of(collection)
        self._settings = (
            context.collation,
            frozenset(context.variables),
            context.api_strict,
            context.table_scans,
            context.skip_scans,
            context.vectorized,
            context.javascript is None,
        )

    @property
    def _is_shareable(self) -> bool:
        """Whether nothing compiled so far uses the script engine, which is one operation's."""
        scripts = self.context.javascript
        return scripts is None or not scripts.used

    def _get(self, key: tuple[Any, ...]) -> Any:
        assert self._cache is not None
        found = self._cache.get(key)
        if found is not None:
            self._optimizations.count("preparedStatements")
        return found

    @pausable
    def _part(self, kind: Any, spec: Any, build: Callable[[], T], *, has_constants: bool) -> T:
        """Return the part that was built from the same BSON, or build it."""
        cache = self._cache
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
    def projection(self, spec: Document, chosen: Filter) -> Projection:
        return self._part(
            "projection",
            spec,
            lambda: compile_projection(spec, self.context, chosen),
            has_constants=False,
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

        if self._cache is None or constants is not None or supplied:
            return build()
        if not array_filters and (bound := bind_update(self._cache, spec, self.context)):
            return bound
        if type(spec) is dict and not next(iter(spec), "").startswith("$"):
            return build()  # a replacement has nothing to compile
        return self._part("update", [spec, array_filters], build, has_constants=True)

    @pausable
    def pipeline(self, spec: list[Any], db: str, name: str | None, place: str) -> Pipeline:
        """Compile a pipeline. The constants of a simple leading `$match` are parameters."""

        def build() -> Pipeline:
            return compile_pipeline(spec, self.context, database=db, collection=name, place=place)

        cache = self._cache
        if cache is None or not all(
            type(stage) is dict and _SHARED_STAGES.issuperset(stage) for stage in spec
        ):
            return build()
        shape, kind = _leading_shape(spec), ("pipeline", name, place)
        rest = bson_codec.encode({"": spec[1:] if shape else spec})
        if len(rest) >= LARGE_BYTES or _SUB_PIPELINE in rest:
            return build()
        if not shape:
            return self._part(kind, spec, build, has_constants=True)
        condition, key = spec[0]["$match"], (kind, shape, rest, self._settings)
        known = self._get(key)
        if type(known) is Pipeline:
            stages = (MatchStage(self.filter(condition)), *known.stages[1:])
            return replace(known, stages=stages, spec=tuple(spec))
        if known is not None:
            return self._part(kind, spec, build, has_constants=True)
        pipeline = build()
        first = pipeline.stages[0] if pipeline.stages else None
        if self._is_shareable and _is_reusable(pipeline):
            # The optimizer may have merged a later `$match` into the first.
            is_unmerged = isinstance(first, MatchStage) and first.spec is condition
            size = len(rest) + len(bson_codec.encode(condition))
            cache.put(key, pipeline if is_unmerged else "merged", size)
        return pipeline


def _is_reusable(part: Any) -> bool:
    """Return whether a part is independent of its request's filter and script engine."""
    if isinstance(part, Filter):
        return not part.is_scripted
    if isinstance(part, Pipeline):
        return all(_is_reusable(each.filter) for each in part.stages if type(each) is MatchStage)
    return not (isinstance(part, Projection) and part.needs_position)


def _leading_shape(spec: list[Any]) -> Any:
    """Return the shape of a leading `$match` that is valid with any constants, or None."""
    condition = spec[0].get("$match") if spec and len(spec[0]) == 1 else None
    found = parameterize(condition) if type(condition) is dict else None
    return found[0] if found and all(kind in SIMPLE_KINDS for _, kind in found[0]) else None


def has_only_fields(spec: Any) -> bool:
    """Return whether a projection only includes or excludes a moderate number of fields."""
    return (
        type(spec) is dict
        and len(spec) <= _PROJECTED_FIELDS_MAX
        and _FLAG_TYPES.issuperset(map(type, spec.values()))
        and "$" not in "".join(spec)
    )


def plain_projection(cache: StatementCache, spec: Any) -> Projection:
    """Return a projection that needs no context. Raises ValueError unless it `has_only_fields`."""
    if not has_only_fields(spec):
        raise ValueError
    key = "fields", *spec.items()
    projection: Projection | None = cache.get(key)
    if projection is None:
        projection = compile_projection(spec, DEFAULT_CONTEXT)
        cache.put(key, projection, sum(map(len, spec)))
    return projection


def bind_update(cache: StatementCache, spec: Any, context: CompileContext) -> Update | None:
    """Return an operator-style update from the template of its shape, or None if it has none.

    Raises MongoError if the update is invalid.
    """
    shape = shape_of_update(spec)
    if shape is None:
        return None
    template: UpdateTemplate | None = cache.get(("operators", shape))
    if template is None:
        template = UpdateTemplate(spec, context)
        cache.put(("operators", shape), template, template.source_bytes)
    return template.bind(spec, context)
