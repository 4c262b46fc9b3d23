"""Prepared reads: `find` and simple pipelines whose whole result comes from one lookup.

The command handlers and the fast path both try these first. They run without yielding and have no
effect if they decline, which they do for anything invalid.
"""

from __future__ import annotations

from types import NoneType
from typing import Any, Final

from bson.int64 import Int64
from msgspec import Struct, field

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError, without_traceback
from psdb_base.limits import FIRST_BATCH_COUNT, YIELD_BYTES
from psdb_base.scheduling.pausing import LARGE_BYTES, PAUSE_STEPS, TooLongError
from psdb_query import steps
from psdb_query.context import Collation
from psdb_query.filters.shapes import id_key
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_query.stages.emulation.sbe import supports_filter
from psdb_query.stages.streaming.projection import ProjectionStage
from psdb_server.dispatch.operations import Operation
from psdb_server.prepared.compiler import plain_projection
from psdb_server.prepared.field_lists import has_only_fields
from psdb_server.query_contexts import QueryContexts
from psdb_shardsvr.planning.index_lookup_plans import COUNT, KEYS_MAX, Order, hint_key, sort_order
from psdb_shardsvr.planning.index_lookups import IndexLookup, order_of
from psdb_shardsvr.planning.statement_cache import cache_of
from psdb_shardsvr.reads.prepared_stages import (
    SOURCE_BYTES_MAX,
    SUPPORTED_STAGES,
    PreparedStages,
    prepare_pipeline,
    prepare_projection,
    stages_after_selection,
)
from psdb_shardsvr.reads.projector import Projector
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.states import State

FIND_OPTIONS: Final = frozenset(
    (
        "allowDiskUse", "batchSize", "collation", "filter", "find", "hint", "limit",
        "noCursorTimeout", "projection", "singleBatch", "skip", "sort", ORIGINAL_SHAPE_HASH,
    )
)  # fmt: skip
"""The fields of a `find` that `prepare_find` takes into account."""
_UNKNOWN: Final = object()


class PreparedRead(Struct):
    """What a read does with the matches of its filter.

    Attributes:
        closes: The cursor is closed after a full first batch.
        stages: What computes the result from the matches, in place of a projector.
        needed: The paths that the result depends on, or None for whole documents.
        counted: If they are only counted, the name of the result's field.
        others: The fields that precede that one.
    """

    collation: Collation | None
    order: Order = ()
    skip: int = 0
    limit: int | None = None
    batch_size: int = FIRST_BATCH_COUNT
    closes: bool = False
    hint: Any = None
    projector: Projector | None = None
    stages: PreparedStages | None = None
    needed: frozenset[str] | None = None
    counted: str | None = None
    others: Document = field(default_factory=dict)

    def run(self, source: ReadSource, spec: Any) -> list[bytes] | None:
        """Return the whole result for a filter, or None if the query must be planned."""
        op, state = source.op, source.state
        try:
            key = id_key(spec, self.collation)
            if key and self.returns_matches and self.collation == state.collection.collation:
                records = source.by_id(key)
                raws = self._output(None, records)
                if raws is not None:
                    op.looked_up(found=bool(records))
                return raws
            lookup = source.look_up(spec, self.order, self.hint, self.collation)
            if lookup is None or self.skip > KEYS_MAX:
                return None
            if self.stages is not None and not self.stages.is_one_to_one:
                return self._aggregated(op, lookup, spec)
            if self.counted:
                raws = self._counted(lookup)
            else:
                raws = self._listed(state if op.optimizations.vectorizes else None, lookup)
        except MongoError as error:
            without_traceback(error)
            return None
        if raws is None:
            lookup.give_up()
        else:
            lookup.charge(op, self.needed)
        return raws

    @property
    def returns_matches(self) -> bool:
        """Whether the only match of a filter would be returned, however it is found."""
        return (
            self.order == ()
            and not self.skip
            and self.hint is None
            and (self.closes or self.batch_size > 1)
            and (self.stages is None or self.stages.is_one_to_one)
        )

    def _counted(self, lookup: IndexLookup) -> list[bytes] | None:
        count = lookup.count()
        if count is None or self.batch_size <= 1:
            return None
        count = count - self.skip if self.limit is None else min(count - self.skip, self.limit)
        return [bson_codec.encode({**self.others, self.counted or "": count})] if count > 0 else []

    def _aggregated(self, op: Operation, lookup: IndexLookup, spec: Document) -> list[bytes] | None:
        """Run stages that need all matches. If they fail, a running pipeline uses the lookup."""
        assert self.stages is not None
        others = None if lookup.others is None else lookup.others.tree
        if self.stages.is_slot_based and not supports_filter(spec, others):
            return None
        if not lookup.may_aggregate():
            return None
        records = lookup.records(self.limit and self.skip + self.limit)
        if records is None:
            return None
        raws = self.stages.output(records[self.skip :])
        if raws is None or len(raws) >= self.batch_size:
            lookup.give_up_aggregating()
            return None
        lookup.charge(op, self.needed)
        return raws

    def _listed(self, state: State | None, lookup: IndexLookup) -> list[bytes] | None:
        records = lookup.records(self.skip + min(self.limit or self.batch_size, self.batch_size))
        if records is None or (len(records) - self.skip == self.batch_size and not self.closes):
            return None
        return self._output(state, records[self.skip :] if self.skip else records)

    def _output(self, state: State | None, records: list[Record]) -> list[bytes] | None:
        """Return the results for some matches. See `Projector.project` for `state`."""
        raws = [record.raw for record in records]
        is_stored = self.projector is None and self.stages is None
        if not (is_stored and len(raws) <= 1):
            sizes = list(map(len, raws))
            if sum(sizes) > YIELD_BYTES:
                return None
            if not is_stored and max(sizes, default=0) >= LARGE_BYTES:
                return None
        elif raws and len(raws[0]) > YIELD_BYTES:  # a cursor paces such a reply
            return None
        if self.projector is not None:
            return _projected(self.projector, state, records)
        return raws if self.stages is None else self.stages.output(records)


def _projected(
    projector: Projector, state: State | None, records: list[Record]
) -> list[bytes] | None:
    """Return all results, or None if they need a pause."""
    if not projector.is_pruning:
        try:
            with steps.limited(PAUSE_STEPS):
                raws = projector.project(None, records)
        except TooLongError:
            return None
    else:
        raws = projector.project(state, records)
    return raws if len(raws) == len(records) else None


def _amount(value: Any, minimum: int) -> int:
    """Return a skip, a limit or a batch size. Raises ValueError unless it is a plain one."""
    if type(value) not in (int, Int64) or value < minimum:
        raise ValueError
    return int(value)


def prepare_find(
    contexts: QueryContexts, collection: Collection, args: Document, collation: Collation | None
) -> PreparedRead | None:
    """Return the read for the `FIND_OPTIONS` of a command, or None if it must be planned."""
    try:
        read = PreparedRead(
            collation,
            order_of(args["sort"]) if "sort" in args else (),
            _amount(args.get("skip", 0), 0),
            _amount(args.get("limit", 0), 0) or None,
            _amount(args.get("batchSize", FIRST_BATCH_COUNT), 1),
            hint=args.get("hint"),
        )
        if (spec := args.get("projection")) and has_only_fields(spec):
            read.projector = _projector(collection, spec)
            read.needed = read.projector.projection.paths
        elif spec:
            read.projector = prepare_projection(contexts, collection, spec, collation)
    except MongoError, ValueError:
        return None
    is_limited = read.limit is not None and read.limit <= read.batch_size
    read.closes = is_limited or args.get("singleBatch") is True
    return read


def _projector(collection: Collection, spec: Any) -> Projector:
    cache = cache_of(collection)
    projection = plain_projection(cache, spec)
    projector: Projector | None = cache.get(("projector", projection))
    if projector is None:
        cache.put(("projector", projection), projector := Projector(projection, {}))
    return projector


def prepare_stages(
    contexts: QueryContexts,
    collection: Collection,
    specs: list[Any],
    source: bytes,
    options: Document,
) -> PreparedRead | None:
    """Return the read for the stages after a `$match`, or None if they need a running pipeline.

    Args:
        source: The BSON of `specs`.
        options: The command's `cursor`, `hint` and `fromRouter`.
    """
    cursor, hint = options.get("cursor"), options.get("hint")
    if len(source) > SOURCE_BYTES_MAX or type(cursor) is not dict:
        return None
    cache = cache_of(collection)
    place = "internal" if options.get("fromRouter") else "top"
    key = "read", source, place, repr(cursor) if cursor else None, hint_key(hint)
    read: PreparedRead | None = cache.get(key, _UNKNOWN)
    if read is _UNKNOWN:
        try:
            read = _read_of_stages(contexts, collection, specs, source, place)
            read.batch_size = _amount(cursor.get("batchSize", FIRST_BATCH_COUNT), 1)
            read.hint = hint
        except MongoError, RecursionError, ValueError:
            read = None
        if cache.is_repeated(source):
            cache.put(key, read, len(source))
    return read


def _read_of_stages(
    contexts: QueryContexts, collection: Collection, specs: list[Any], source: bytes, place: str
) -> PreparedRead:
    """Return what the stages after a `$match` do. Raises ValueError if that is unsupported."""
    names = [stage_of(spec)[0] for spec in specs]
    if not SUPPORTED_STAGES.issuperset(names):
        raise ValueError
    selection = prepare_pipeline(contexts, collection, specs, source, place)
    read = PreparedRead(
        collection.collation, sort_order(selection.sort), selection.skip, selection.limit
    )
    if not selection.stages:
        return read
    first, *later = selection.stages
    is_last = first.name == "$group" and {"$limit", "$skip"}.issuperset(names[:-1])
    if is_last and (counted := _count_result(*stage_of(specs[-1]), place)):
        read.order, read.needed, (read.others, read.counted) = COUNT, frozenset(), counted
    elif not later and type(first) is ProjectionStage and _only_selects_fields(first):
        read.projector, read.needed = Projector(first.projection, {}), first.projection.paths
    else:
        read.stages = stages_after_selection(selection)
        read.needed = read.stages.needed
    return read


def _only_selects_fields(stage: ProjectionStage) -> bool:
    return stage.name == "$project" and has_only_fields(stage.spec)


def stage_of(stage: Any) -> tuple[str, Any]:
    """Return the name and the argument of a stage; the name is empty if it is malformed."""
    return next(iter(stage.items())) if type(stage) is dict and len(stage) == 1 else ("", None)


def _count_result(name: str, spec: Any, place: str) -> tuple[Document, str] | None:
    """Return the other fields and the name of the count, if a stage does nothing but count."""
    others: Document = {}
    if place == "internal" and type(spec) is dict:  # the partial state of a count is the count
        spec = {key: value for key, value in spec.items() if key != "$willBeMerged"}
    if name == "$group" and type(spec) is dict and len(spec) == 2:
        if type(spec.get("_id", "")) not in (int, NoneType):
            return None
        (counted,) = spec.keys() - {"_id"}
        if not order.identical(spec[counted], {"$sum": 1}):
            return None
        name, others, spec = "$count", {"_id": spec["_id"]}, counted
    return (others, spec) if name == "$count" and type(spec) is str and spec.isalnum() else None
