"""Fast-path implementations of `find`, and of pipelines that select a few documents or count.

They answer a query by `_id`, or one that has an index lookup (see `planning.lookups`) and whose
whole result fits in the first batch.
"""

from __future__ import annotations

import struct
from types import NoneType
from typing import Any, Final, cast

from bson.int64 import Int64
from msgspec import Struct, field

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.limits import FIRST_BATCH_COUNT, YIELD_BYTES
from psdb_base.scheduling.pausing import LARGE_BYTES, PAUSE_STEPS, TooLongError
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query import steps
from psdb_query.context import DEFAULT_CONTEXT, CompileContext
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projection import compile_project, compile_projection
from psdb_query.sizes import GUARDED_STAGES
from psdb_query.stages.model import Transform
from psdb_query.stages.table import STAGES
from psdb_server.dispatch.replies import document_elements
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand, FastPathContext, varying_fields
from psdb_shardsvr.planning.lookups import COUNT, KEYS_MAX, BoundLookup, Order, is_by_id
from psdb_shardsvr.reads.projector import Projector
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

_BY_INT: Final = b"\x03filter\0\x0e\0\0\0\x10_id\0"
_BY_OBJECT_ID: Final = b"\x03filter\0\x16\0\0\0\x07_id\0"
_ID_AT: Final = len(_BY_INT)
_CURSOR: Final = struct.Struct("<8si12s")
_CURSOR_OF_ONE: Final = struct.Struct("<8si12si3s")
_int32_at: Final = struct.Struct("<i").unpack_from
_FIRST_STAGE_AT: Final = len(b"\x04pipeline\0size\x030\0")
_SECOND_NAME_AT: Final = len(b"\x031\0size\x03")
_RESHAPING: Final = frozenset(name for name, row in STAGES.items() if row.in_update)
"""The stages that compute each output document from one input document."""
_SECOND_STAGES: Final = tuple(
    name.encode() for name in ("$count", "$group", "$limit", "$skip", "$sort", *_RESHAPING)
)
_RESHAPING_BYTES_MAX: Final = 2048
_RESHAPED_BYTES_MAX: Final = 64 * 1024
"""Expressions run without pause points here, so both they and their input must be small."""
_SELECTIONS_MAX: Final = 32


class _Selection(Struct):
    """What a request does with the matches of its filter.

    Attributes:
        stages: The compiled stages that reshape them.
        counted: If they are only counted, the name of the result's field.
        others: The fields that precede that one.
    """

    order: Order = ()
    skip: int = 0
    limit: int | None = None
    projector: Projector | None = None
    stages: tuple[Transform, ...] = ()
    counted: str | None = None
    others: Document = field(default_factory=dict)


def order_of(sort: Any) -> Order:
    """Return the order of a sort specification. Raises ValueError unless it is a plain one."""
    if type(sort) is not dict or not all(
        type(way) is int and way in (1, -1) for way in sort.values()
    ):
        raise ValueError
    return tuple(sort.items())


def _amount(value: Any, minimum: int) -> int:
    """Return a skip or a limit. Raises ValueError unless it is a plain one."""
    if type(value) not in (int, Int64) or value < minimum:
        raise ValueError
    return int(value)


def _has_only_fields(spec: Any) -> bool:
    """Return whether a projection only includes or excludes fields."""
    return type(spec) is dict and all(
        type(value) in (bool, int) and "$" not in path for path, value in spec.items()
    )


class _Read(FastPathCommand):
    """A command that replies with an exhausted cursor."""

    returns = 1
    writes = False
    serves_sharded = True

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self._end = b"%b\0" % document_elements({"id": Int64(0), "ns": template.ns})

    def select(self, collection: Collection, spec: Any, selection: _Selection) -> bytes | None:
        """Return the reply to a filter, or None if it needs the general path."""
        skip, limit = selection.skip, selection.limit
        if is_by_id(spec) and not (
            selection.order or skip or selection.counted or selection.stages
        ):
            return self.reply_with(collection.by_id(order.key(spec["_id"])), selection.projector)
        lookup = self.lookup(collection, spec, selection.order)
        if lookup is None:
            return None
        if selection.counted is not None:
            count = lookup.count() if self.ownership is None else self._count_owned(lookup)
            if count is None:
                return None
            count = max(0, count - skip if limit is None else min(count - skip, limit))
            raws = [bson_codec.encode({**selection.others, selection.counted: count})] * (count > 0)
        else:
            records = lookup.records(skip + min(limit or FIRST_BATCH_COUNT, FIRST_BATCH_COUNT))
            if records is None or not self._owns(records):
                return None
            del records[:skip]
            raws = [record.raw for record in records]
            bytes_max = _RESHAPED_BYTES_MAX if selection.stages else YIELD_BYTES
            if len(raws) == FIRST_BATCH_COUNT or sum(map(len, raws)) > bytes_max:
                lookup.give_up()
                return None
            if selection.projector is not None:
                raws = list(map(selection.projector, records))
            elif selection.stages:
                reshaped = _reshaped(records, selection.stages)
                if reshaped is None:
                    lookup.give_up()
                    return None
                raws = reshaped
        self.used(lookup)
        self.returns = len(raws)
        batch = bson_codec.array_of(raws)
        size = len(batch) + len(self._end) + 16
        return _CURSOR.pack(b"\x03cursor", size, b"\x04firstBatch") + batch + self._end

    def reply_with(self, record: Record | None, projector: Projector | None = None) -> bytes | None:
        """Return the reply to a lookup by `_id`, or None if it found nothing."""
        if record is None or not (self.ownership is None or self.ownership.owns(record.peek())):
            return None
        if projector is not None and len(record.raw) >= LARGE_BYTES:
            return None
        if not self.looks_up:
            self.returns = 1
            self.used(None)
        raw, end = record.raw if projector is None else projector(record), self._end
        head = _CURSOR_OF_ONE.pack(
            b"\x03cursor", len(raw) + len(end) + 24, b"\x04firstBatch", len(raw) + 8, b"\x030"
        )
        return b"%b%b\0%b" % (head, raw, end)

    def _owns(self, records: list[Record]) -> bool:
        """Return whether none of the records is an orphan."""
        owned = self.ownership
        return owned is None or all(owned.owns(record.document()) for record in records)

    def _count_owned(self, lookup: BoundLookup) -> int | None:
        records = lookup.records(KEYS_MAX + 1)
        return len(records) if records is not None and self._owns(records) else None


def _reshaped(records: list[Record], stages: tuple[Transform, ...]) -> list[bytes] | None:
    """Return the encoded output of the stages, or None if it takes long or grows too large.

    A system variable such as `$$NOW` raises an error, which leaves the request to the general path.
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


class Find(_Read):
    """`find`, whose options are the same for all requests of a template."""

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        try:
            self._selection: _Selection | None = _selection_of_find(template.body)
        except (MongoError, ValueError):
            self._selection = None
        self._returns_as_stored = self._selection is not None and not any(
            map(template.body.get, ("projection", "skip", "sort"))
        )

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        """Run the query, reading an ObjectId or int `_id` directly from the request bytes."""
        if self._returns_as_stored:
            elements = template.elements
            kind, value = elements[:_ID_AT], elements[_ID_AT:]
            if kind == _BY_OBJECT_ID and value[12:] == b"\0":
                return self.reply_with(collection.by_id(order.OBJECT_ID_LEAD + value[:12]))
            if kind == _BY_INT and value[4:] == b"\0":
                return self.reply_with(collection.by_id(order.key(*_int32_at(value))))
        selection = self._selection
        if selection is None:
            return None
        spec = varying_fields(template).get("filter") if template.varying else {}
        if "batchSize" in template.body and selection.limit != 1 and not is_by_id(spec):
            return None
        return self.select(collection, spec, selection)


def _selection_of_find(body: Document) -> _Selection:
    selection = _Selection(
        order_of(body.get("sort", {})),
        _amount(body.get("skip", 0), 0),
        _amount(body.get("limit", 0), 0) or None,
    )
    spec = body.get("projection", {})
    if not _has_only_fields(spec):
        raise ValueError
    if spec:
        selection.projector = Projector(compile_projection(spec, DEFAULT_CONTEXT), {})
    return selection


class Aggregate(_Read):
    """`aggregate` of a `$match`, optionally followed by `$sort`, `$skip` and `$limit`.

    The remaining stages reshape each document, or one stage counts the documents.
    """

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self._selections: dict[bytes, _Selection | None] = {}

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        elements = template.elements
        size = int.from_bytes(elements[_FIRST_STAGE_AT : _FIRST_STAGE_AT + 4], "little")
        rest = elements[_FIRST_STAGE_AT + size :]
        if template.body.get("cursor") != {} or self._selections.get(rest, True) is None:
            return None
        if rest != b"\0" and not rest.startswith(_SECOND_STAGES, _SECOND_NAME_AT):
            return None
        pipeline = varying_fields(template).get("pipeline")
        if type(pipeline) is not list or not pipeline or _stage(pipeline[0])[0] != "$match":
            return None
        if not elements.startswith(b"\x030\0", _FIRST_STAGE_AT - 3):
            return None
        if rest not in self._selections:
            if len(self._selections) >= _SELECTIONS_MAX:
                self._selections.clear()
            try:
                self._selections[rest] = self._selection_of(pipeline[1:], rest)
            except (MongoError, RecursionError, ValueError):
                self._selections[rest] = None
        selection = self._selections[rest]
        if selection is None:
            return None
        return self.select(collection, pipeline[0]["$match"], selection)

    def _selection_of(self, specs: list[Any], raw: bytes) -> _Selection:
        """Return what the stages after a `$match` do. Raises ValueError if that is unsupported."""
        stages = list(map(_stage, specs))
        selection = _take_selection(stages)
        if not stages:
            return selection
        if selection.counted or not _RESHAPING.issuperset([name for name, _ in stages]):
            raise ValueError
        if len(raw) > _RESHAPING_BYTES_MAX or len(stages) > GUARDED_STAGES or b"$meta" in raw:
            raise ValueError
        scripts = self.context.node.scripts()
        context = CompileContext(javascript=scripts)
        pipeline = compile_pipeline(specs[-len(stages) :], context, optimize=len(stages) > 1)
        if scripts is None or scripts.used:  # the engine is what detects slow expressions
            raise ValueError
        selection.stages = cast("tuple[Transform, ...]", pipeline.stages)
        return selection


def _stage(stage: Any) -> tuple[str, Any]:
    """Return the name and the argument of a stage; the name is empty if it is malformed."""
    return next(iter(stage.items())) if type(stage) is dict and len(stage) == 1 else ("", None)


def _take_selection(stages: list[tuple[str, Any]]) -> _Selection:
    """Remove the leading stages that need no compilation, and return their effect."""
    selection = _Selection()

    def is_next(name: str) -> bool:
        return bool(stages) and stages[0][0] == name

    if is_next("$sort") and stages[0][1]:
        selection.order = order_of(stages.pop(0)[1])
    if is_next("$skip"):
        selection.skip = _amount(stages.pop(0)[1], 0)
    if is_next("$limit"):
        selection.limit = _amount(stages.pop(0)[1], 1)
    if is_next("$project") and len(stages) == 1 and _has_only_fields(stages[0][1]):
        projection = compile_project(stages.pop(0)[1], DEFAULT_CONTEXT)
        selection.projector = Projector(projection, {})
    elif not selection.order and (is_next("$count") or is_next("$group")):
        selection.order = COUNT
        selection.others, selection.counted = _count_result(*stages.pop(0))
    return selection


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
