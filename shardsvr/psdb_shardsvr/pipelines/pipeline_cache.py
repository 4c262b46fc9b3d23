"""A cache of compiled pipelines that differ only in the constants of their leading `$match`."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import CompileContext
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.streaming.match import MatchStage, make_match
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.planning.lookups import filter_shape, has_only_constants

_ENTRIES_MAX: Final = 256
_BYTES_MAX: Final = 4096
_SHARED_STAGES: Final = frozenset(
    (
        "$addFields", "$count", "$group", "$limit", "$lookup", "$match", "$project", "$replaceRoot",
        "$replaceWith", "$set", "$skip", "$sort", "$sortByCount", "$unset", "$unwind",
    )
)  # fmt: skip
"""The stages that are compiled in full before they run, if they have no sub-pipeline."""


class PipelineCache:
    def __init__(self, optimizations: Optimizations) -> None:
        self._optimizations = optimizations
        self._pipelines: dict[tuple[Any, ...], Pipeline] = {}

    @pausable
    def compile(
        self, spec: list[Any], context: CompileContext, db: str, name: str | None, place: str
    ) -> Pipeline:
        """Compile a pipeline, reusing all but its first stage if possible."""
        shape = _shape(spec) if context.collation is None and not context.variables else None
        if shape is None or not self._optimizations.allows("pipelineCache"):
            return compile_pipeline(spec, context, database=db, collection=name, place=place)
        settings = replace(context, clock=None, javascript=None)  # these two are new each time
        key = (*shape, db, name, place, settings, context.javascript is None)
        known = self._pipelines.get(key)
        if known is not None:
            self._optimizations.count("pipelineCache")
            match = make_match(spec[0]["$match"], known.context)
            return replace(known, stages=(match, *known.stages[1:]), spec=tuple(spec))
        pipeline = compile_pipeline(spec, context, database=db, collection=name, place=place)
        first, scripts = pipeline.stages[0], context.javascript
        # The optimizer may have merged a later `$match` into the first. A script engine that is in
        # use belongs to one operation.
        is_unmerged = isinstance(first, MatchStage) and first.spec is spec[0]["$match"]
        if is_unmerged and (scripts is None or not scripts.used):
            if len(self._pipelines) >= _ENTRIES_MAX:
                del self._pipelines[next(iter(self._pipelines))]
            self._pipelines[key] = pipeline
        return pipeline


def _shape(spec: Any) -> tuple[Any, bytes] | None:
    """Return the shape of the leading filter and the other stages' BSON, or None if uncacheable."""
    if type(spec) is not list or len(spec) < 2 or type(spec[0]) is not dict or len(spec[0]) != 1:
        return None
    condition: Any = spec[0].get("$match")
    shape = filter_shape(condition) if type(condition) is dict else None
    if not shape or not has_only_constants(shape):
        return None
    if not all(type(stage) is dict and _SHARED_STAGES.issuperset(stage) for stage in spec):
        return None
    rest = bson_codec.encode({"": spec[1:]})
    if len(rest) > _BYTES_MAX or b"\x04pipeline\0" in rest:
        return None
    # The entry retains the first filter's constants.
    return (shape, rest) if len(bson_codec.encode(condition)) <= _BYTES_MAX else None
