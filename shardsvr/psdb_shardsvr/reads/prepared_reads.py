"""Prepared reads: `find` and simple pipelines whose whole result comes from one lookup.

The command handlers and the fast path both try these first. They run without yielding and have no
effect if they decline, which they do for anything invalid.
"""

from __future__ import annotations

from types import NoneType
from typing import Any, Final, cast

from bson.int64 import Int64
from msgspec import Struct, field

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError, without_traceback
from psdb_base.limits import FIRST_BATCH_COUNT, YIELD_BYTES
from psdb_base.scheduling.pausing import LARGE_BYTES, PAUSE_STEPS, TooLongError
from psdb_query import steps
from psdb_query.context import DEFAULT_CONTEXT, Collation, CompileContext, ScriptEngine
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projection import compile_project
from psdb_query.sizes import GUARDED_STAGES
from psdb_query.stages.model import Transform
from psdb_query.stages.pipeline import needed_paths
from psdb_query.stages.table import STAGES
from psdb_server.dispatch.operations import Operation
from psdb_server.node import Node
from psdb_shardsvr.planning.conditions import is_by_id
from psdb_shardsvr.planning.lookup_plans import COUNT, KEYS_MAX, Order, hint_key
from psdb_shardsvr.planning.lookups import Lookup, bind_lookup, order_of
from psdb_shardsvr.planning.prepared import has_only_fields, plain_projection
from psdb_shardsvr.planning.statement_cache import cache_of
from psdb_shardsvr.reads.field_copying import copy_fields
from psdb_shardsvr.reads.projector import Projector
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.states import State

FIND_OPTIONS: Final = frozenset(
    (
        "allowDiskUse", "batchSize", "collation", "filter", "find", "hint", "limit",
        "noCursorTimeout", "projection", "singleBatch", "skip", "sort",
    )
)  # fmt: skip
"""The fields of a `find` that `prepare_find` takes into account."""
_RESHAPING: Final = frozenset(name for name, row in STAGES.items() if row.in_update)
"""The stages that compute each output document from one input document."""
SECOND_STAGES: Final = _RESHAPING | {"$count", "$group", "$limit", "$skip", "$sort"}
"""The stages that can follow the `$match` of a prepared pipeline."""
_RESHAPING_BYTES_MAX: Final = 2048
_RESHAPED_BYTES_MAX: Final = 64 * 1024
"""Expressions run without pause points here, so both they and their input must be small."""
_UNKNOWN: Final = object()


class PreparedRead(Struct):
    """What a read does with the matches of its filter.

    Attributes:
        closes: The cursor is closed after a full first batch.
        stages: The compiled stages that reshape the matches.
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
    stages: tuple[Transform, ...] = ()
    needed: frozenset[str] | None = None
    counted: str | None = None
    others: Document = field(default_factory=dict)

    def run(
        self, op: Operation, state: State, spec: Any, ownership: Ownership | None = None
    ) -> list[bytes] | None:
        """Return the whole result for a filter, or None if the query must be planned.

        `ownership` must be given if the collection may contain orphans.
        """
        try:
            if (
                is_by_id(spec)
                and self.returns_matches
                and self.collation == state.collection.collation
            ):
                record = state.by_id(order.key(spec["_id"], self.collation))
                raws = self._output(op, [] if record is None else [record], ownership)
                if raws is not None:
                    op.looked_up(found=record is not None)
                return raws
            lookup = bind_lookup(op, state, spec, self.order, self.hint, self.collation)
            if lookup is None or self.skip > KEYS_MAX:
                return None
            if self.counted:
                raws = self._counted(lookup, ownership)
            else:
                raws = self._listed(op, lookup, ownership)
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
        )

    def _counted(self, lookup: Lookup, ownership: Ownership | None) -> list[bytes] | None:
        if ownership is None:
            count = lookup.count()
        else:
            records = lookup.records()
            count = len(records) if records is not None and _are_owned(records, ownership) else None
        if count is None or self.batch_size <= 1:
            return None
        count = count - self.skip if self.limit is None else min(count - self.skip, self.limit)
        return [bson_codec.encode({**self.others, self.counted or "": count})] if count > 0 else []

    def _listed(
        self, op: Operation, lookup: Lookup, ownership: Ownership | None
    ) -> list[bytes] | None:
        records = lookup.records(self.skip + min(self.limit or self.batch_size, self.batch_size))
        if records is None or (len(records) - self.skip == self.batch_size and not self.closes):
            return None
        if self.skip and ownership is not None and not _are_owned(records, ownership):
            return None
        return self._output(op, records[self.skip :] if self.skip else records, ownership)

    def _output(
        self, op: Operation, records: list[Record], ownership: Ownership | None
    ) -> list[bytes] | None:
        raws = [record.raw for record in records]
        is_stored = self.projector is None and not self.stages
        if not (is_stored and ownership is None and len(raws) <= 1):
            sizes = list(map(len, raws))
            if sum(sizes) > (_RESHAPED_BYTES_MAX if self.stages else YIELD_BYTES):
                return None
            if not is_stored and max(sizes, default=0) >= LARGE_BYTES:
                return None
            if ownership is not None and not _are_owned(records, ownership):
                return None
        if self.projector is not None:
            return _projected(op, self.projector, records)
        return raws if is_stored else _reshaped(records, self.stages)


def _projected(op: Operation, projector: Projector, records: list[Record]) -> list[bytes]:
    if len(records) == 1:
        return [projector(records[0])]
    copied = copy_fields(projector.projection, records) if op.optimizations.vectorizes else None
    return copied or projector.batch(records) or list(map(projector, records))


def _are_owned(records: list[Record], ownership: Ownership) -> bool:
    """Return whether none of the records is an orphan."""
    return all(ownership.owns(record.document()) for record in records)


def _reshaped(records: list[Record], stages: tuple[Transform, ...]) -> list[bytes] | None:
    """Return the encoded output of the stages, or None if it takes long or grows too large.

    A system variable such as `$$NOW` raises an error, which leaves the request to the planner.
    """
    raws, size = [], 0
    try:
        with steps.limited(PAUSE_STEPS):
            for record in records:
                batch = [record.document()]
                for stage in stages:
                    batch = stage.transform(batch, {})
                raws.append(bson_codec.encode(batch[0]))
                if (size := size + len(raws[-1])) > YIELD_BYTES:
                    return None
    except TooLongError:
        return None
    return raws


def _amount(value: Any, minimum: int) -> int:
    """Return a skip, a limit or a batch size. Raises ValueError unless it is a plain one."""
    if type(value) not in (int, Int64) or value < minimum:
        raise ValueError
    return int(value)


def prepare_find(
    collection: Collection, args: Document, collation: Collation | None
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
        if spec := args.get("projection"):
            read.projector = _projector(collection, spec)
            read.needed = read.projector.projection.paths
    except (MongoError, ValueError):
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
    node: Node, collection: Collection, specs: list[Any], source: bytes, options: Document
) -> PreparedRead | None:
    """Return the read for the stages after a `$match`, or None if they need a running pipeline.

    Args:
        source: The BSON of `specs`.
        options: The command's `cursor`, `hint` and `apiStrict`.
    """
    cursor, hint = options.get("cursor"), options.get("hint")
    if len(source) > _RESHAPING_BYTES_MAX or type(cursor) is not dict:
        return None
    cache, is_strict = cache_of(collection), bool(options.get("apiStrict"))
    key = "read", source, is_strict, repr(cursor) if cursor else None, hint_key(hint)
    read: PreparedRead | None = cache.get(key, _UNKNOWN)
    if read is _UNKNOWN:
        context = CompileContext(
            collection.collation, javascript=node.scripts(), api_strict=is_strict
        )
        try:
            read = _read_of_stages(specs, source, context)
            read.batch_size, read.hint = (
                _amount(cursor.get("batchSize", FIRST_BATCH_COUNT), 1),
                hint,
            )
        except (MongoError, RecursionError, ValueError):
            read = None
        cache.put(key, read, len(source))
    return read


def _read_of_stages(specs: list[Any], source: bytes, context: CompileContext) -> PreparedRead:
    """Return what the stages after a `$match` do. Raises ValueError if that is unsupported."""
    stages, read = list(map(stage_of, specs)), PreparedRead(context.collation)
    _take_selection(stages, read)
    if not stages:
        return read
    if read.counted or not _RESHAPING.issuperset([name for name, _ in stages]):
        raise ValueError
    if len(stages) > GUARDED_STAGES or b"$meta" in source:
        raise ValueError
    pipeline = compile_pipeline(specs[-len(stages) :], context, optimize=len(stages) > 1)
    scripts: ScriptEngine | None = context.javascript
    if scripts is None or scripts.used:  # the engine is what detects slow expressions
        raise ValueError
    read.stages = cast("tuple[Transform, ...]", pipeline.stages)
    read.needed = needed_paths(pipeline.stages)
    return read


def stage_of(stage: Any) -> tuple[str, Any]:
    """Return the name and the argument of a stage; the name is empty if it is malformed."""
    return next(iter(stage.items())) if type(stage) is dict and len(stage) == 1 else ("", None)


def _take_selection(stages: list[tuple[str, Any]], read: PreparedRead) -> None:
    """Remove the leading stages that need no compilation, and add their effect to a read."""

    def is_next(name: str) -> bool:
        return bool(stages) and stages[0][0] == name

    if is_next("$sort") and stages[0][1]:
        read.order = order_of(stages.pop(0)[1])
    if is_next("$skip"):
        read.skip = _amount(stages.pop(0)[1], 0)
    if is_next("$limit"):
        read.limit = _amount(stages.pop(0)[1], 1)
    if is_next("$project") and len(stages) == 1 and has_only_fields(stages[0][1]):
        read.projector = Projector(compile_project(stages.pop(0)[1], DEFAULT_CONTEXT), {})
        read.needed = read.projector.projection.paths
    elif not read.order and (is_next("$count") or is_next("$group")):
        read.order, read.needed = COUNT, frozenset()
        read.others, read.counted = _count_result(*stages.pop(0))


def _count_result(name: str, spec: Any) -> tuple[Document, str]:
    """Return the other fields and the name of the count that a `$count` or `$group` outputs."""
    others: Document = {}
    if name == "$group":
        if (
            type(spec) is not dict
            or len(spec) != 2
            or type(spec.get("_id", "")) not in (int, NoneType)
        ):
            raise ValueError
        others["_id"] = spec["_id"]
        (counted,) = spec.keys() - {"_id"}
        if not order.identical(spec[counted], {"$sum": 1}):
            raise ValueError
        spec = counted
    if type(spec) is not str or not spec.isalnum():
        raise ValueError
    return others, spec
