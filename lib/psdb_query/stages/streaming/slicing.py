"""The `$limit`, `$skip` and `$sample` stages."""

from __future__ import annotations

import heapq
from collections.abc import AsyncIterator
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.dependencies import RANDOM
from psdb_query.describe import text_of
from psdb_query.numeric import (
    as_integer,
    bson_integer,
    clamp_to_long,
    fits_long,
    is_finite,
    is_number,
)
from psdb_query.stages.meta import MetaBatch, cut
from psdb_query.stages.model import Run, Stage, StageContext, rechunk
from psdb_query.stages.ports import Batch


class LimitStage(Stage):
    name = "$limit"

    def __init__(self, count: int) -> None:
        self.count = count

    async def run(
        self,
        source: AsyncIterator[Batch],
        run: Run,  # noqa: ARG002 -- nothing to count
    ) -> AsyncIterator[Batch]:
        """Stop reading the source as soon as the limit is reached."""
        remaining = self.count
        async for batch in source:
            if len(batch) < remaining:
                remaining -= len(batch)
                yield batch
                continue
            yield cut(batch, 0, remaining)
            return

    def serialize(self) -> Document:
        return {"$limit": Int64(self.count)}


class SkipStage(Stage):
    name = "$skip"

    def __init__(self, count: int) -> None:
        self.count = count

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        remaining = self.count
        async for batch in source:
            await run.ports.yield_point(len(batch))
            if remaining >= len(batch):
                remaining -= len(batch)
                continue
            yield cut(batch, remaining, len(batch)) if remaining else batch
            remaining = 0

    def serialize(self) -> Document:
        return {"$skip": Int64(self.count)}


class SampleStage(Stage):
    """Selects `size` documents uniformly at random and returns them in random order.

    On a shard (`partial`), it outputs `{r: random key, d: document}`. The merging stage selects by
    the same keys, so the result is a uniform sample of the whole collection.
    """

    name = "$sample"

    def __init__(self, size: int, *, partial: bool = False, merging: bool = False) -> None:
        self.size = size
        self.partial = partial
        self.merging = merging

    def split_for_shards(self) -> tuple[SampleStage, SampleStage]:
        """Return the shard stage and the merging stage."""
        merging = SampleStage(self.size, merging=True)
        merging.sets_metadata = self.sets_metadata
        return SampleStage(self.size, partial=True), merging

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Reservoir sampling: keep the documents with the smallest random keys."""
        random, size = run.ports.random, self.size
        kept: list[tuple[float, int, Document, dict[str, Any]]] = []
        number = 0
        any_meta = False
        async for batch in source:
            await run.ports.yield_point(len(batch))
            metas = batch.meta if type(batch) is MetaBatch else None
            any_meta = any_meta or metas is not None
            for at, doc in enumerate(batch):
                number += 1
                drawn = random()
                if self.merging:
                    drawn, doc = doc["r"], doc["d"]
                entry = (-drawn, number, doc, metas[at] if metas else {})
                if len(kept) < size:
                    heapq.heappush(kept, entry)
                else:
                    heapq.heappushpop(kept, entry)
        kept.sort(reverse=True)
        if self.partial:
            kept = [(key, order, {"r": -key, "d": doc}, meta) for key, order, doc, meta in kept]
        chosen: Batch = [entry[2] for entry in kept]
        if self.sets_metadata:
            chosen = MetaBatch(
                chosen,
                [{**meta, "randVal": 1 + key, "sortKey": [1 + key]} for key, _, _, meta in kept],
            )
        elif any_meta:
            chosen = MetaBatch(chosen, [entry[3] for entry in kept])
        async for part in rechunk(chosen):
            yield part

    def serialize(self) -> Document:
        spec: Document = {"size": Int64(self.size)}
        if self.partial:
            spec["$willBeMerged"] = True
        if self.merging:
            spec["$doingMerge"] = True
        return {"$sample": spec}


def parse_count(name: str, value: Any) -> int:
    """Parse a non-negative 64-bit integer from any numeric type.

    Raises FailedToParse (9) with the message of MongoDB's integer parser.
    """
    if not is_number(value):
        raise MongoError(Code.FAILED_TO_PARSE, f"Expected a number in: {name}: {text_of(value)}")
    number = as_integer(value)
    if number is None:
        problem = "Expected an integer"
        if type(value) in (float, Decimal128) and not is_finite(value):
            problem = "Cannot represent as a 64-bit integer"
        raise MongoError(Code.FAILED_TO_PARSE, f"{problem}: {name}: {text_of(value)}")
    if not fits_long(number):
        raise MongoError(
            Code.FAILED_TO_PARSE, f"Cannot represent as a 64-bit integer: {name}: {text_of(value)}"
        )
    if number < 0:
        raise MongoError(
            Code.FAILED_TO_PARSE, f"Expected a non-negative number in: {name}: {text_of(value)}"
        )
    return number


def _parse_slice(code: int, name: str, value: Any) -> int:
    try:
        return parse_count(name, value)
    except MongoError as error:
        raise MongoError(code, f"invalid argument to {name} stage: {error.message}") from error


def _parse_limit(spec: Any, _context: StageContext) -> list[Stage]:
    count = _parse_slice(5107201, "$limit", spec)
    if count == 0:
        raise MongoError(15958, "the limit must be positive")
    return [LimitStage(count)]


def _parse_skip(spec: Any, _context: StageContext) -> list[Stage]:
    return [SkipStage(_parse_slice(5107200, "$skip", spec))]


def _parse_sample(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(28745, "the $sample stage specification must be an object")
    size: Any = None
    marks = {"$willBeMerged": False, "$doingMerge": False}
    for name, value in spec.items():
        if name in marks and context.place == "internal":
            marks[name] = True
            continue
        if name != "size":
            raise MongoError(28748, f"unrecognized option to $sample: {name}")
        if not is_number(value):
            raise MongoError(28746, "size argument to $sample must be a number")
        size = value
    if size is None:
        raise MongoError(28749, "$sample stage must specify a size")
    count = clamp_to_long(size)
    if count < 1:
        raise MongoError(28747, "size argument to $sample must be a positive integer")
    context.expressions.report((RANDOM,))
    partial, merging = marks["$willBeMerged"], marks["$doingMerge"]
    return [SampleStage(int(bson_integer(count)), partial=partial, merging=merging)]


PARSERS: Final = {"$limit": _parse_limit, "$sample": _parse_sample, "$skip": _parse_skip}
