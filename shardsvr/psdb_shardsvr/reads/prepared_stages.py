"""Prepared stages: the rest of a pipeline, run on the few matches of a lookup without yielding.

Expressions run without pause points here, so both they and their input must be small. Any error or
excess leaves the request to a running pipeline.
"""

from __future__ import annotations

from typing import Any, Final, cast

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.limits import YIELD_BYTES
from psdb_base.scheduling.pausing import PAUSE_STEPS, TooLongError
from psdb_query import steps
from psdb_query.context import Collation, Env
from psdb_query.filters.shapes import parameterize_simple
from psdb_query.sizes import GUARDED_STAGES, check_results
from psdb_query.stages.model import SELECTING_STAGES, Run, Stage, Transform, collect, rechunk
from psdb_query.stages.parameters import parameterize_stages
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.ports import Batch, PipelinePorts
from psdb_query.stages.table import STAGES
from psdb_server.query_contexts import QueryContexts, runs_quickly
from psdb_shardsvr.planning.cheap_filters import cheap_filter
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.reads.projector import Projector
from psdb_shardsvr.reads.read import Read, read_of
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, documents_of

_RESHAPING: Final = frozenset(name for name, row in STAGES.items() if row.in_update)
"""The stages that compute each output document from one input document."""
SUPPORTED_STAGES: Final = _RESHAPING | {
    *SELECTING_STAGES,
    "$count",
    "$group",
    "$sortByCount",
    "$unwind",
}
SOURCE_BYTES_MAX: Final = 2048
_INPUT_BYTES_MAX: Final = 256 * 1024
_UNWOUND_MAX: Final = 1024


class PreparedStages(Struct):
    """Compiled stages with the values of their parameters.

    Attributes:
        needed: The paths that they read, or None for whole documents.
        is_one_to_one: Each input has one output, so they need not see all matches.
        is_slot_based: They behave as in MongoDB's slot-based engine, which depends on the filter.
    """

    stages: tuple[Stage, ...]
    env: Env
    needed: frozenset[str] | None
    is_one_to_one: bool = True
    is_slot_based: bool = False
    multiplies: bool = False

    def output(self, records: list[Record]) -> list[bytes] | None:
        """Return the encoded results, or None if they take long or grow too large."""
        sizes = [len(record.raw) for record in records]
        if not records or sum(sizes) > _INPUT_BYTES_MAX:
            return None if records else []
        most = min(_UNWOUND_MAX, 4 * _INPUT_BYTES_MAX // max(sizes))
        batch, raws, size = documents_of(records), [], 0
        try:
            with steps.limited(PAUSE_STEPS):
                for stage in self.stages:
                    batch = batch and _applied(stage, batch, dict(self.env), most)
        except TooLongError:
            return None
        if self.multiplies:
            check_results(batch)
        for document in batch:
            raws.append(bson_codec.encode(document))
            if (size := size + len(raws[-1])) > YIELD_BYTES:
                return None
        return raws


def _applied(stage: Stage, batch: Batch, env: Env, most: int) -> Batch:
    """Return a stage's output. Raises TooLongError if `$unwind` exceeds `most` documents."""
    if not isinstance(stage, Transform):
        run = Run(cast("PipelinePorts", _NoPorts), env, allow_disk_use=False)
        try:
            collect(stage.run(rechunk(batch), run)).send(None)
        except StopIteration as end:
            return cast("Batch", end.value)
        raise AssertionError("a stage without ports has nothing to wait for")
    if stage.name != "$unwind":
        return stage.transform(batch, env)
    unwound: Batch = []
    for document in batch:
        unwound += stage.transform([document], env)
        if len(unwound) > most:
            raise TooLongError
    return unwound


class _NoPorts:
    @staticmethod
    async def yield_point(documents: int | None = None) -> None:
        """Do nothing: the input is too small to need a yield."""


def prepare_pipeline(
    contexts: QueryContexts,
    collection: Collection,
    specs: list[Document],
    source: bytes,
    place: str,
) -> Read:
    """Compile the stages after a `$match`. Raises ValueError if they need a running pipeline."""
    names = [name for stage in specs for name in stage]
    if sum([name not in SELECTING_STAGES for name in names]) > GUARDED_STAGES:
        raise ValueError
    for spec in [stage["$match"] for stage in specs if "$match" in stage]:
        if not (parameterize_simple(spec) or (type(spec) is dict and cheap_filter(spec, None))):
            raise ValueError
    specs, values = parameterize_stages(specs, source)
    context = contexts.prepared(collection.collation).binding(*values)
    compiler = compiler_for(contexts.optimizations, collection, context)
    pipeline = compiler.pipeline(specs, collection.db, collection.name, place)
    if pipeline.match is not None or pipeline.dependencies.needs_operation:
        raise ValueError
    return read_of(pipeline, values)


def stages_after_selection(read: Read) -> PreparedStages:
    """Prepare the remaining stages of a read. Raises ValueError if that is impossible."""
    stages, pipeline = read.stages, read.pipeline
    assert pipeline is not None
    # The planner could do better with a further selection, or with a group that only has keys.
    if stages[0].name in SELECTING_STAGES or getattr(stages[0], "accumulators", 1) == {}:
        raise ValueError
    if not runs_quickly(read.context):
        raise ValueError
    is_slot_based = any(getattr(stage, "slot_based", False) for stage in stages)
    is_one_to_one = all(stage.one_to_one for stage in stages)
    needed = needed_paths(stages)
    return PreparedStages(
        stages, read.env, needed, is_one_to_one, is_slot_based, pipeline.multiplies
    )


def prepare_projection(
    contexts: QueryContexts, collection: Collection, spec: Any, collation: Collation | None
) -> Projector:
    """Prepare the projection of a `find` that has operators. Raises ValueError if unsupported."""
    if type(spec) is not dict or len(source := bson_codec.encode(spec)) > SOURCE_BYTES_MAX:
        raise ValueError
    matching = [value for value in spec.values() if type(value) is dict and "$elemMatch" in value]
    if not all(cheap_filter({"_": value}, None) for value in matching):
        raise ValueError
    values: Env = {}
    if not matching:  # the operand of `$elemMatch` is not an expression
        (stage,), values = parameterize_stages([{"$project": spec}], source)
        spec = stage["$project"]
    context = contexts.prepared(collation).binding(*values)
    projection = compiler_for(contexts.optimizations, collection, context).projection(spec, None)
    if (
        projection.needs_position
        or projection.dependencies.needs_operation
        or not runs_quickly(context)
    ):
        raise ValueError
    return Projector(projection, values)
