"""The `$sort` stage: an in-memory sort, a top-k sort or an external merge sort."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.limits import EXPANDED_BYTES_MAX
from psdb_base.scheduling.batching import drained
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Env
from psdb_query.dependencies import META
from psdb_query.sizes import check_results
from psdb_query.sorting import Sorter, TopK, compile_sort
from psdb_query.stages.meta import MetaBatch, cut, envs
from psdb_query.stages.model import BATCH_DOCUMENTS, Run, Stage, StageContext, rechunk
from psdb_query.stages.ports import Batch
from psdb_query.stages.spilling import Record, SortedRuns, memory_limit_error


class SortStage(Stage):
    """Sorts documents and, with `limit`, keeps only the first ones.

    `implied` marks a sort that was generated for the next stage (`$setWindowFields` or `$densify`).
    It is not sent to other servers, which generate it again when they compile that stage.
    """

    name = "$sort"
    stored_order: Sorter | None = None
    """The same order of the stored documents, if the sort follows projections that keep it."""

    def __init__(self, sorter: Sorter, limit: int | None = None, *, implied: bool = False) -> None:
        self.sorter = sorter
        self.limit = limit
        self.implied = implied
        self.reads = sorter.reads

    def with_limit(self, limit: int) -> SortStage:
        """Return a copy with the given limit or the existing one, whichever is smaller."""
        return SortStage(self.sorter, limit if self.limit is None else min(limit, self.limit))

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        buffer = _SortBuffer(self.sorter, self.limit, run)
        try:
            async for batch in source:
                await run.ports.yield_point(len(batch))
                await buffer.add(batch)
            async for result in buffer.result():
                yield self._with_sort_keys(result, run.env) if self.sets_metadata else result
        finally:
            await buffer.runs.close()

    def _with_sort_keys(self, batch: Batch, env: Env) -> MetaBatch:
        metas = [
            {**doc_env.get(META, {}), "sortKey": list(self.sorter.values(doc, doc_env))}
            for doc, doc_env in zip(batch, envs(batch, env), strict=True)
        ]
        return MetaBatch(batch, metas)

    def serialize(self) -> Document:
        """Return the stage, with an absorbed limit in MongoDB's explain format."""
        if self.limit is not None:
            return {"$sort": {"sortKey": self.sorter.spec, "limit": Int64(self.limit)}}
        return {"$sort": self.sorter.spec}

    def explained(self) -> Document:
        return {"$sort": {"sortKey": self.sorter.spec}} if self.limit is None else self.serialize()

    def wire(self) -> list[Document]:
        """Return `$sort` and any absorbed `$limit`, or nothing for an implied sort."""
        if self.implied:
            return []
        stages: list[Document] = [{"$sort": self.sorter.spec}]
        if self.limit is not None:
            stages.append({"$limit": Int64(self.limit)})
        return stages


class _SortBuffer:
    """The state of a running sort: documents in memory and sorted runs spilled to disk."""

    def __init__(self, sorter: Sorter, limit: int | None, run: Run) -> None:
        self.sorter = sorter
        self.limit = limit
        self.run = run
        self.runs = SortedRuns(run)
        self.size_bytes = 0
        self.largest = 0
        self.docs: Batch = []
        self.top = TopK(sorter, limit) if limit is not None else None

    async def add(self, batch: Batch) -> None:
        if type(batch) is MetaBatch or type(self.docs) is MetaBatch:
            self._add_meta(batch)
            self.size_bytes += self._size_of(batch)
        elif self.top is not None:
            kept = self.top.add(batch, self.run.env)
            if not kept:
                return
            self.largest = max(self.largest, self.run.size_of(kept) // len(kept))
            if self.largest * len(self.top) <= self.run.sort_buffer_bytes:
                return
            self.docs, self.top = self.top.finish(self.run.env), None
            self.size_bytes += self._size_of(self.docs)
        else:
            self.docs += batch
            self.size_bytes += self._size_of(batch)
        await self._check_memory()

    def _size_of(self, batch: Batch) -> int:
        """Estimate the size of documents. Their sort keys count only where memory is scarce."""
        size = self.run.size_of(batch)
        if batch and self.run.is_memory_scarce and not self.sorter.needs_meta:
            size += len(batch) * len(self.sorter.key(batch[0], self.run.env))
        return size

    async def _check_memory(self) -> None:
        if self.size_bytes > self.run.sort_buffer_bytes:
            if self.size_bytes > EXPANDED_BYTES_MAX:  # one batch is huge
                check_results(self.docs)
            if not self.run.allow_disk_use and self.limit is not None:  # only these must fit
                self.docs = cut(docs := self._sorted(), 0, min(self.limit, len(docs)))
                self.size_bytes = self._size_of(self.docs)
            if self.size_bytes > self.run.sort_buffer_bytes:
                await self._spill()

    def _add_meta(self, batch: Batch) -> None:
        if type(self.docs) is not MetaBatch:
            kept = self.top.finish(self.run.env) if self.top is not None else self.docs
            self.docs, self.top = MetaBatch(kept), None
        other = batch if type(batch) is MetaBatch else MetaBatch(batch)
        self.docs.append_batch(other)

    async def _spill(self) -> None:
        if not self.run.allow_disk_use:
            raise memory_limit_error("Sort", self.run.memory_bytes)
        await self.runs.write(_records(self.sorter, self._sorted(), self.run.env))
        self.docs, self.size_bytes = (MetaBatch() if self._has_meta() else []), 0

    def _has_meta(self) -> bool:
        return type(self.docs) is MetaBatch

    def _sorted(self) -> Batch:
        docs = self.docs
        if type(docs) is MetaBatch:
            if not self.sorter.needs_meta:
                return docs.take(self.sorter.order(docs, self.run.env))
            keys = [
                self.sorter.key(doc, env)
                for doc, env in zip(paced(docs, 2), envs(docs, self.run.env), strict=True)
            ]
            return docs.take(paced_sorted(range(len(docs)), keys.__getitem__))
        return self.sorter.sort(docs, self.run.env)

    async def result(self) -> AsyncIterator[Batch]:
        if self.top is not None:
            async for part in rechunk(self.top.finish(self.run.env)):
                yield part
            return
        if not self.runs:
            docs = self._sorted()
            if self.limit is not None:
                docs = docs.cut(0, self.limit) if type(docs) is MetaBatch else docs[: self.limit]
            self.docs = []
            metas = drained(docs.meta, BATCH_DOCUMENTS) if type(docs) is MetaBatch else None
            for part in drained(docs, BATCH_DOCUMENTS):
                yield part if metas is None else MetaBatch(part, next(metas))
            return
        if self.docs:
            await self._spill()
        async for part in self._merged():
            yield part

    async def _merged(self) -> AsyncIterator[Batch]:
        remaining = self.limit
        async for records in self.runs.merged():
            docs = _restore(records)
            if remaining is not None and len(docs) >= remaining:
                yield docs.cut(0, remaining) if type(docs) is MetaBatch else docs[:remaining]
                return
            if remaining is not None:
                remaining -= len(docs)
            yield docs


def _records(sorter: Sorter, docs: Batch, env: Env) -> Iterable[Record]:
    """Yield the spill record of each document, including its metadata."""
    metas = docs.meta if type(docs) is MetaBatch else None
    for at, (doc, doc_env) in enumerate(zip(docs, envs(docs, env), strict=True)):
        record: Document = {"d": doc}
        if metas is not None:
            record["m"] = metas[at]
        yield sorter.key(doc, doc_env), record


def _restore(records: list[Record]) -> Batch:
    docs = [record["d"] for _, record in records]
    if any("m" in record for _, record in records):
        return MetaBatch(docs, [record.get("m", {}) for _, record in records])
    return docs


def parse_sort(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is dict and not spec:
        raise MongoError(15976, "$sort stage must have at least one sort key")
    return [SortStage(compile_sort(spec, context.expressions))]


PARSERS: Final = {"$sort": parse_sort}
