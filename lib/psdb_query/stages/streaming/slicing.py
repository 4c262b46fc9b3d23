"""The `$limit`, `$skip` and `$sample` stages."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import DEFAULT_CONTEXT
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
from psdb_query.sorting import compile_sort
from psdb_query.stages.meta import MetaBatch, cut
from psdb_query.stages.model import Run, Stage, StageContext, close
from psdb_query.stages.ports import Batch
from psdb_query.stages.sort import SortStage

_BY_KEY: Final = compile_sort({"r": 1}, DEFAULT_CONTEXT)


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
        """Keep the documents with the smallest random keys, within the memory of a sort."""
        keyed = self._keyed(source, run)
        chosen = SortStage(_BY_KEY, self.size).run(keyed, run)
        try:
            async for rows in chosen:
                yield self._output(rows)
        finally:
            await close(chosen)
            await close(keyed)

    async def _keyed(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Yield `{r, d}` for each document, with its metadata in `m`."""
        random = run.ports.random
        async for batch in source:
            rows = [{**doc} if self.merging else {"r": random(), "d": doc} for doc in paced(batch)]
            if type(batch) is MetaBatch:
                for row, meta in zip(rows, batch.meta, strict=True):
                    row["m"] = meta
            yield rows

    def _output(self, rows: Batch) -> Batch:
        docs = [{"r": row["r"], "d": row["d"]} if self.partial else row["d"] for row in rows]
        metas = [row.get("m", {}) for row in rows]
        if self.sets_metadata:
            values = (1 - row["r"] for row in rows)
            metas = [
                {**meta, "randVal": value, "sortKey": [value]}
                for meta, value in zip(metas, values, strict=True)
            ]
        return MetaBatch(docs, metas) if any(metas) else docs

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
