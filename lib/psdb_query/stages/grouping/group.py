"""The `$group` stage (hash aggregation), and `$count` and `$sortByCount`, which expand to it.

Each group gets a sequence number, its slot, when it first appears. Groups are returned in slot
order unless they were spilled to disk. In a sharded cluster, the shards return partial accumulator
states (`$willBeMerged`) and the router merges them (`$doingMerge`).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import cached_property, partial
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHUNK, pace, paced
from psdb_query.accumulators.core import (
    COLUMNS,
    OBSERVER,
    Accumulator,
    Column,
    Values,
    compile_accumulator,
    null_if_missing,
    values_of,
)
from psdb_query.accumulators.keys import keys_of, numbered
from psdb_query.accumulators.table import UNORDERED, VECTORIZED
from psdb_query.context import SCRIPT, SLOT_BASED, CompileContext, Env
from psdb_query.expressions.core import Expr, compile_expression
from psdb_query.sizes import sizes_of
from psdb_query.sorting import column_of
from psdb_query.stages.batch_sizes import BATCH_BYTES, BatchSizer, builds_values, memory_of
from psdb_query.stages.coalescing import coalesce_batches
from psdb_query.stages.grouping.selected_sizes import SelectedSizes
from psdb_query.stages.meta import MetaBatch, envs
from psdb_query.stages.model import (
    BATCH_DOCUMENTS,
    REPLACED,
    ModifiedPaths,
    Run,
    Stage,
    StageContext,
)
from psdb_query.stages.ports import Batch
from psdb_query.stages.sort import parse_sort
from psdb_query.stages.spilling import Record, SortedRuns
from psdb_query.stages.streaming.projection import PARSERS as PROJECTIONS

_SLOT_BYTES: Final = 200
_INCLUSIONS: Final = (Decimal128, Int64, bool, float, int)


class GroupKey:
    """The compiled `_id` expression of a `$group`, evaluated a batch at a time.

    Attributes:
        fields: The expression of each field, if `_id` is an object. A missing value becomes null if
            the object has one field, and is omitted if it has several.
        expressions: The expressions of the fields, or else that of the whole `_id`.
        constant: The `_id` of the only group if the expression is constant, otherwise MISSING.
    """

    def __init__(self, spec: Any, ctx: CompileContext) -> None:
        self.spec = spec
        self.fields: dict[str, Expr] = {}
        self.constant: Any = MISSING
        self._collation = ctx.collation
        named = type(spec) is dict and not next(iter(spec), "$").startswith("$")
        if named and any(type(value) in _INCLUSIONS for value in spec.values()):
            raise MongoError(17390, "$group does not support inclusion-style expressions")
        whole = compile_expression(spec, ctx)
        self.reads = whole.paths
        self.path = whole.path
        if named:
            # Constant folding leaves no operands.
            operands = whole.operands or [compile_expression(value, ctx) for value in spec.values()]
            self.fields = dict(zip(spec, operands, strict=True))
        if whole.is_constant:
            value = null_if_missing(whole.value)
            self.constant = {**dict.fromkeys(spec), **value} if len(self.fields) == 1 else value
        self.expressions = list(self.fields.values()) or [whole]
        self._columns: list[Values] = list(map(values_of, paced(self.expressions, 2)))

    def columns(self, batch: Batch, env: Env) -> list[list[Any]]:
        """Evaluate `_id` for a batch, returning one column per component."""
        if len(self.fields) > 1:
            return [values(batch, env) for values in paced(self._columns, len(batch))]
        path = self.path
        if path is not None and "." not in path:
            return [column_of(batch, path, None)]
        return [[null_if_missing(value) for value in self._columns[0](batch, env)]]

    def keys(self, columns: list[list[Any]]) -> Iterable[Any]:
        """Return hashable keys that are equal exactly when the `_id` values are."""
        if len(columns) == 1:
            return keys_of(columns[0], self._collation)
        return zip(*[keys_of(column, self._collation) for column in paced(columns, 5)], strict=True)

    def ids_at(self, columns: list[list[Any]], positions: Sequence[int]) -> list[Any]:
        """Assemble the `_id` of the documents at some positions."""
        parts = [list(map(column.__getitem__, positions)) for column in paced(columns)]
        if not self.fields:
            return parts[0]
        ids: list[Document] = [{} for _ in positions]
        for name, part in zip(paced(self.fields, len(ids) // 8 + 1), parts, strict=True):
            for id_, value in zip(ids, part, strict=True):
                if value is not MISSING:
                    id_[name] = value
        return ids


class GroupStage(Stage):
    """Outputs one document per group.

    Attributes:
        accumulators: The accumulator of each output field.
        partial: Whether to output accumulator states instead of results, as a shard does.
        merging: Whether the input consists of such states, as on the router.
        merges_batches: Whether each accumulator may merge many states at once.
        slot_based: Whether MongoDB would run the stage in its slot-based engine.
        translate_error: Converts an error to the one that this engine raises.
    """

    name = "$group"
    reads_exhaustive = True
    slot_based = merges_batches = False
    translate_error: Callable[[MongoError], MongoError] | None = None

    def __init__(
        self,
        key: GroupKey,
        accumulators: dict[str, Accumulator],
        *,
        partial: bool = False,
        merging: bool = False,
        collation: Any = None,
    ) -> None:
        self.key = key
        self.accumulators = accumulators
        self.partial = partial
        self.merging = merging
        self.collation = collation
        paths = set(key.reads)
        for accumulator in paced(accumulators.values()):
            paths |= accumulator.reads
        self.reads = frozenset(("",)) if merging else frozenset(paths)

    @cached_property
    def builds_values(self) -> bool:
        """Whether its expressions may create values that are far larger than a document."""
        arguments = [accumulator.argument for accumulator in self.accumulators.values()]
        return not self.merging and builds_values([self.key.spec, *arguments])

    @cached_property
    def may_be_slow(self) -> bool:
        """See `Transform.may_be_slow`. Other accumulators may evaluate more than `operands`."""
        accumulators = self.accumulators.values()
        if not all(accumulator.name in VECTORIZED for accumulator in accumulators):
            return True
        operands = [operand for accumulator in accumulators for operand in accumulator.operands]
        return any(SCRIPT in each.variables for each in (*self.key.expressions, *operands))

    def split_for_shards(self) -> tuple[GroupStage, GroupStage]:
        """Return the shard stage and the merging stage."""
        return (
            GroupStage(self.key, self.accumulators, partial=True, collation=self.collation),
            GroupStage(self.key, self.accumulators, merging=True, collation=self.collation),
        )

    def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        return self.aggregate(
            coalesce_batches(source, run), run, GroupTable.take, GroupTable.results
        )

    async def aggregate[T, R](
        self,
        source: AsyncIterator[T],
        run: Run,
        take: Callable[[GroupTable, T], Awaitable[None]],
        results: Callable[[GroupTable], AsyncIterator[R]],
    ) -> AsyncIterator[R]:
        """Group batches of any representation, which `take` adds to the hash table."""
        groups = GroupTable(self, run.binding({SLOT_BASED: True}) if self.slot_based else run)
        try:
            async for batch in source:
                await self._translating_errors(take(groups, batch))
                if groups.is_full():
                    await groups.spill()
            # Without disk use, the limit decides the answer, so the last documents count too.
            if not run.allow_disk_use and groups.exceeds_limit(is_final=True):
                await groups.spill()
            async for result in results(groups):
                yield result
        finally:
            await groups.runs.close()

    async def _translating_errors(self, work: Awaitable[None]) -> None:
        try:
            await work
        except MongoError as error:
            if self.translate_error is None:
                raise
            raise self.translate_error(error) from error

    def modified(self) -> ModifiedPaths:
        """Report every field as replaced, and simple group keys as renamed to `_id`."""
        if self.key.path is not None and "." not in self.key.path:
            return ModifiedPaths(everything=True, renames={"_id": self.key.path})
        renames = {
            f"_id.{name}": expr.path
            for name, expr in self.key.fields.items()
            if expr.path is not None and "." not in expr.path
        }
        return ModifiedPaths(everything=True, renames=renames) if renames else REPLACED

    def serialize(self) -> Document:
        spec: Document = {"_id": self.key.spec}
        for field, accumulator in self.accumulators.items():
            spec[field] = {accumulator.name: accumulator.argument}
        if self.partial:
            spec["$willBeMerged"] = True
        if self.merging:
            spec["$doingMerge"] = True
        return {"$group": spec}


class GroupTable:
    """The hash table and accumulator states of one execution."""

    def __init__(self, stage: GroupStage, run: Run) -> None:
        self.stage = stage
        self.run = run
        self.runs = SortedRuns(run)
        self._since_check = self._computed_bytes = self._checked_bytes = 0
        self._sizer = BatchSizer()
        self._reset()

    def _reset(self) -> None:
        self.slots: dict[Any, int] = {}
        self.ids: list[Any] = []
        self.ids_bytes = 0
        self.columns: list[Column] = [
            accumulator.new_column(self.run.env)
            for accumulator in paced(self.stage.accumulators.values(), 3)
        ]
        if self.stage.slot_based:
            for column in self.columns:
                column.emulate_slot_based()
        # Measuring is worth its cost only if the limit decides the answer, or memory is scarce.
        self._selected: SelectedSizes | None = None
        if self.run.is_memory_scarce or not self.run.allow_disk_use:
            self._selected = SelectedSizes(self.columns, self.run.measure)

    async def take(self, batch: Batch) -> None:
        """Add a batch, a few documents at a time if their computed values are large."""
        if not self.stage.builds_values:
            await self._take_part(batch, self.run.env)
            return
        for part in self._sizer.split(batch):
            before = self._computed_bytes
            await self._take_part(part, {**self.run.env, OBSERVER: self._observe})
            self._sizer.adapt(len(part), self._computed_bytes - before)
            if self._computed_bytes - self._checked_bytes >= BATCH_BYTES + _SLOT_BYTES * len(
                self.ids
            ):
                self._checked_bytes = self._computed_bytes
                await self.run.ports.yield_point()
                if self.exceeds_limit():
                    await self.spill()

    def _observe(self, values: list[Any]) -> None:
        self._computed_bytes += memory_of(values)

    async def _take_part(self, batch: Batch, env: Env) -> None:
        """Add a batch, off the event loop if JavaScript may run."""
        if self.run.scripted and self.stage.may_be_slow:
            await self.run.ports.apply(partial(self.add, batch, env))
        else:
            self.add(batch, env)

    async def finish_slots(self, slots: range) -> Batch:
        """Return the results of a range of slots, off the event loop if JavaScript may run."""
        if self.run.scripted and self.stage.may_be_slow:
            return await self.run.ports.apply(partial(self.finish, slots))
        return self.finish(slots)

    def add(self, batch: Batch, env: Env) -> None:
        if self.stage.merging:
            self._since_check += len(batch)
            self._merge(batch)
        elif type(batch) is MetaBatch:
            for doc, own in zip(batch, envs(batch, env), strict=True):
                self._add([doc], own)
        else:
            self._add(batch, env)

    def slots_of(self, parts: list[list[Any]], documents: int) -> list[int]:
        """Return the slot of each `_id`, given by component, and open the groups that are new."""
        self._since_check += documents
        key = self.stage.key
        if key.constant is not MISSING:
            if not self.ids:
                self._open([key.constant])
                self.slots[None] = 0
            return self._touch([0]) * len(parts[0])
        keys = key.keys(parts)
        if len(parts) > CHUNK:  # hashing even one such key takes long
            keys = paced(keys, len(parts))
        slots = list(numbered(keys, self.slots))
        if len(self.slots) > len(self.ids):
            self._open(key.ids_at(parts, self._first_positions(slots)))
        return self._touch(slots)

    def _touch(self, slots: list[int]) -> list[int]:
        if self._selected is not None:
            self._selected.touched.update(slots)
        return slots

    def _add(self, batch: Batch, env: Env) -> None:
        key = self.stage.key
        parts = key.columns(batch, env) if key.constant is MISSING else [batch]
        slots = self.slots_of(parts, len(batch))
        if len(self.columns) > 1:
            env = {**env, COLUMNS: (batch, {})}
        for column in paced(self.columns, len(batch)):
            column.take(slots, batch, env)

    def _first_positions(self, slots: list[int]) -> Sequence[int]:
        """Return the position at which each new slot first occurs. New slots occur in order."""
        new, at = range(len(self.ids), len(self.slots)), 0
        if len(new) == len(slots):
            return range(len(new))
        return [at := slots.index(slot, at) for slot in new]

    def _open(self, ids: list[Any]) -> None:
        self.ids += ids
        self.ids_bytes += sizes_of(ids)
        for column in paced(self.columns, len(ids)):
            column.open(ids)

    def _merge(self, batch: Batch) -> None:
        ids = [doc["_id"] for doc in batch]
        slots = self._touch(list(numbered(keys_of(ids, self.stage.collation), self.slots)))
        if len(self.slots) > len(self.ids):
            self._open([ids[at] for at in self._first_positions(slots)])
        for field, column in zip(self.stage.accumulators, self.columns, strict=True):
            pace(len(batch))
            merging = type(column) if batch and self.stage.merges_batches else Column
            merging.merge_all(column, slots, [doc[field] for doc in batch])

    def is_full(self) -> bool:
        """Return whether the memory limit is exceeded. The states are visited only periodically."""
        if self._since_check >= len(self.ids) // 8:
            return self.exceeds_limit()
        return self._lacks_room(0)

    def exceeds_limit(self, *, is_final: bool = False) -> bool:
        used = self._since_check = 0
        for column in self.columns:
            used += len(self.ids) * column.bytes_per_slot + column.bytes_kept()
        return self._lacks_room(used, is_final=is_final)

    def _lacks_room(self, state_bytes: int, *, is_final: bool = False) -> bool:
        room = self.run.buffer_bytes - state_bytes - self.ids_bytes - len(self.ids) * _SLOT_BYTES
        if self._selected is None:
            return room < 0
        return self._selected.exceeds(room, is_exact=is_final or self.run.is_memory_scarce)

    async def spill(self) -> None:
        """Write all groups to disk as one run, sorted by `_id`."""
        if not self.run.allow_disk_use:
            raise MongoError(
                Code.QUERY_EXCEEDED_MEMORY_LIMIT_NO_DISK_USE_ALLOWED,
                "Exceeded memory limit for $group, but didn't allow external sort. Pass "
                "allowDiskUse:true to opt in.",
            )
        await self.runs.write(self._records())
        self._reset()

    def _records(self) -> Iterable[Record]:
        keys = [order.key(id_, self.stage.collation) for id_ in self.ids]
        for slot in sorted(range(len(keys)), key=keys.__getitem__):
            states = [column.partial(slot) for column in self.columns]
            yield keys[slot], {"_id": self.ids[slot], "s": states}

    async def results(self) -> AsyncIterator[Batch]:
        if not self.runs:
            for start in range(0, len(self.ids), BATCH_DOCUMENTS):
                await self.run.ports.yield_point(1)
                yield await self.finish_slots(
                    range(start, min(start + BATCH_DOCUMENTS, len(self.ids)))
                )
            return
        if self.ids:
            await self.spill()
        last: bytes | None = None
        async for records in self.runs.merged():
            for key, record in records:
                if key != last:
                    if self.ids and key == records[-1][0]:  # only this group can continue
                        yield await self.finish_slots(range(len(self.ids)))
                        self._reset()
                    self._open([record["_id"]])
                    last = key
                for column, state in zip(self.columns, record["s"], strict=True):
                    column.merge(len(self.ids) - 1, state)
        if self.ids:
            yield await self.finish_slots(range(len(self.ids)))

    def finish(self, slots: Sequence[int]) -> Batch:
        finish: list[Callable[[int], Any]] = [
            column.partial if self.stage.partial else column.finish for column in self.columns
        ]
        results = [list(map(finish_slot, slots)) for finish_slot in paced(finish, len(slots))]
        names = ("_id", *self.stage.accumulators)
        ids = map(self.ids.__getitem__, slots)
        rows = paced(list(zip(ids, *results, strict=True)), len(names))
        return [dict(zip(names, values, strict=True)) for values in rows]


def ignores_order(stages: tuple[Stage, ...]) -> bool:
    """Return whether stages treat each document by itself, up to an unordered `$group`."""
    for stage in stages:
        if isinstance(stage, GroupStage):
            return all(each.name in UNORDERED for each in stage.accumulators.values())
        if not stage.one_to_one and stage.name not in ("$lookup", "$match", "$unwind"):
            return False
    return False


def make_group(spec: Document, context: StageContext) -> GroupStage:
    if type(spec) is not dict:
        raise MongoError(15947, "a group's fields must be specified in an object")
    key: GroupKey | None = None
    accumulators: dict[str, Accumulator] = {}
    marks = {"$willBeMerged": False, "$doingMerge": False}
    ctx = context.expressions
    for name, value in paced(spec.items(), 20):
        if name == "_id":
            if key is not None:
                raise MongoError(15948, "a group's _id may only be specified once")
            key = GroupKey(value, ctx)
        elif name in marks and context.place == "internal":
            marks[name] = value is True
        else:
            accumulators[name] = compile_accumulator(name, value, ctx)
    if key is None:
        raise MongoError(15955, "a group specification must include an _id")
    return GroupStage(
        key,
        _with_shared_sorts_last(accumulators),
        partial=marks["$willBeMerged"],
        merging=marks["$doingMerge"],
        collation=ctx.collation,
    )


def _with_shared_sorts_last(accumulators: dict[str, Accumulator]) -> dict[str, Accumulator]:
    """Order the fields as MongoDB does after it combines `$top` or `$bottom` with equal sorts."""
    by_sort: dict[str, list[str]] = {}
    for field, accumulator in paced(accumulators.items()):
        if accumulator.name in ("$bottom", "$bottomN", "$top", "$topN"):
            spec = accumulator.argument
            signature = repr((accumulator.name, spec["sortBy"], spec.get("n")))
            by_sort.setdefault(signature, []).append(field)
    if all(len(fields) == 1 for fields in by_sort.values()):
        return accumulators
    ordered = dict(accumulators)
    for fields in sorted(by_sort.values(), key=lambda fields: len(fields) > 1):
        for field in fields:
            ordered[field] = ordered.pop(field)
    return ordered


def _parse_group(spec: Any, context: StageContext) -> list[Stage]:
    return [make_group(spec, context)]


def _parse_count(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not str:
        raise MongoError(40156, "the count field must be a non-empty string")
    if not spec:
        raise MongoError(40157, "the count field must be a non-empty string")
    if spec.startswith("$"):
        raise MongoError(40158, "the count field cannot be a $-prefixed path")
    if "\0" in spec:
        raise MongoError(40159, "the count field cannot contain a null byte")
    if "." in spec:
        raise MongoError(40160, "the count field cannot contain '.'")
    if spec == "_id":
        raise MongoError(9039800, "the count field cannot be '_id'")
    group = make_group({"_id": None, spec: {"$sum": 1}}, context)
    return [group, *PROJECTIONS["$project"]({spec: True, "_id": False}, context)]


def _parse_sort_by_count(spec: Any, context: StageContext) -> list[Stage]:
    message = (
        "the sortByCount field must be defined as a $-prefixed path or an expression inside an "
        "object"
    )
    if type(spec) is dict:
        if not next(iter(spec), "").startswith("$"):
            raise MongoError(40147, message)
    elif type(spec) is not str:
        raise MongoError(
            40149, "the sortByCount field must be specified as a string or as an object"
        )
    elif not spec.startswith("$"):
        raise MongoError(40148, message)
    group = make_group({"_id": spec, "count": {"$sum": 1}}, context)
    return [group, *parse_sort({"count": -1}, context)]


PARSERS: Final = {
    "$count": _parse_count,
    "$group": _parse_group,
    "$sortByCount": _parse_sort_by_count,
}
