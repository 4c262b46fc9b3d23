"""Spilling to disk for blocking stages: sorted runs, external merge sort and a document buffer.

A run is a sequence of (key, document) records in key order, written in chunks. A merge holds one
chunk of each run in memory, so a chunk is a small fraction of the stage's memory.
"""

from __future__ import annotations

import heapq
from collections.abc import AsyncIterator, Iterable
from operator import itemgetter
from typing import Final

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.batching import drained
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_query.stages.batch_sizes import BATCH_BYTES
from psdb_query.stages.model import Run
from psdb_query.stages.ports import SpillFile

type Record = tuple[bytes, Document]

_CHUNK_BYTES: Final = 32 * 1024
"""The least size of a chunk."""
_CHUNK_DIVISOR: Final = 512
_OUT_RECORDS: Final = 256
_KEY: Final = itemgetter(0)


def memory_limit_error(operation: str, limit_bytes: int) -> MongoError:
    """Return the error for a stage that exceeds its memory limit without `allowDiskUse`."""
    return MongoError(
        Code.QUERY_EXCEEDED_MEMORY_LIMIT_NO_DISK_USE_ALLOWED,
        f"{operation} exceeded memory limit of {limit_bytes} bytes, but did not opt in to external "
        "sorting. Aborting operation. Pass allowDiskUse:true to opt in.",
    )


class SortedRuns(Struct):
    """The sorted runs of one stage, stored in one temporary file. The owner must call `close`."""

    run: Run
    file: SpillFile | None = None
    runs: list[list[tuple[int, int]]] = field(default_factory=list)
    bytes_read: int = 0

    def __bool__(self) -> bool:
        return bool(self.runs)

    async def write(self, records: Iterable[Record]) -> None:
        """Write one run. The records must already be sorted."""
        if self.file is None:
            self.file = self.run.ports.spill()
        chunks: list[tuple[int, int]] = []
        lines: list[bytes] = []
        size, chunk_bytes = 0, max(_CHUNK_BYTES, self.run.buffer_bytes // _CHUNK_DIVISOR)
        for key, doc in records:
            lines.append(bson_codec.encode({"k": key, "d": doc}))
            size += len(lines[-1])
            if size >= chunk_bytes:
                chunks.append(await self._append(lines))
                lines, size = [], 0
        if lines:
            chunks.append(await self._append(lines))
        self.runs.append(chunks)

    async def _append(self, lines: list[bytes]) -> tuple[int, int]:
        assert self.file is not None
        await self.run.ports.yield_point(len(lines))
        data = b"".join(lines)
        return await self.file.append(data), len(data)

    async def merged(self) -> AsyncIterator[list[Record]]:
        """Yield all records in key order. Ties go to the earlier run."""
        readers = [self._read(chunks) for chunks in self.runs]
        heap: list[tuple[bytes, int, int, Document]] = []
        buffers: list[list[Record]] = [[] for _ in readers]

        async def refill(at: int) -> None:
            buffer = await anext(readers[at], None)
            if buffer is not None:
                buffers[at] = buffer
                key, doc = buffer[0]
                heapq.heappush(heap, (key, at, 0, doc))

        for at in range(len(readers)):
            await refill(at)
        out: list[Record] = []
        began = self.bytes_read
        while heap:
            key, at, position, doc = heap[0]
            out.append((key, doc))
            position += 1
            if position < len(buffers[at]):
                key, doc = buffers[at][position]
                heapq.heapreplace(heap, (key, at, position, doc))
            else:
                heapq.heappop(heap)
                await refill(at)
            if len(out) >= _OUT_RECORDS or self.bytes_read - began >= BATCH_BYTES:
                await self.run.ports.yield_point(len(out))
                yield out
                out, began = [], self.bytes_read
        if out:
            yield out

    async def drain_runs(self) -> AsyncIterator[list[Record]]:
        """Yield the records of all runs in the order written, and discard the runs."""
        runs, self.runs = self.runs, []
        for chunks in runs:
            async for records in self._read(chunks):
                yield records

    async def _read(self, chunks: list[tuple[int, int]]) -> AsyncIterator[list[Record]]:
        assert self.file is not None
        for offset, size in chunks:
            self.bytes_read += size
            yield _decoded(await self.file.read(offset, size))

    async def close(self) -> None:
        """Delete the temporary file."""
        if self.file is not None:
            file, self.file = self.file, None
            await file.close()


def _decoded(chunk: bytes) -> list[Record]:
    lines = map(bson_codec.decode, bson_codec.split(chunk))
    return [(bytes(line["k"]), line["d"]) for line in lines]


class ExternalSort:
    """Sorts records by key, spilling to disk when they exceed the memory limit."""

    def __init__(self, operation: str, run: Run) -> None:
        self._operation = operation
        self._run = run
        self._runs = SortedRuns(run)
        self._records: list[Record] = []
        self._size_bytes = 0

    async def add(self, records: list[Record], size_bytes: int) -> None:
        """Add records whose estimated total size is `size_bytes`."""
        self._records += records
        self._size_bytes += size_bytes
        if self._size_bytes > self._run.buffer_bytes:
            if not self._run.allow_disk_use:
                raise memory_limit_error(self._operation, self._run.memory_bytes)
            await self._runs.write(self._take())

    def _take(self) -> list[Record]:
        records, self._records, self._size_bytes = self._records, [], 0
        return paced_sorted(records, _KEY)

    async def sorted(self) -> AsyncIterator[list[Record]]:
        """Yield all records in stable sorted order."""
        if not self._runs:
            for records in drained(self._take(), _OUT_RECORDS):
                await self._run.ports.yield_point(1)
                yield records
            return
        if self._records:
            await self._runs.write(self._take())
        async for merged in self._runs.merged():
            yield merged

    async def close(self) -> None:
        await self._runs.close()


class DocumentBuffer:
    """A FIFO buffer of documents that spills to disk when it exceeds the memory limit."""

    def __init__(self, run: Run, memory_error: MongoError) -> None:
        self._run = run
        self._memory_error = memory_error
        self._runs = SortedRuns(run)
        self._buffered: list[Document] = []
        self._size_bytes = 0

    async def add(self, documents: list[Document], size_bytes: int) -> None:
        """Append documents whose estimated total size is `size_bytes`."""
        self._buffered += documents
        self._size_bytes += size_bytes
        if self._size_bytes > self._run.buffer_bytes:
            if not self._run.allow_disk_use:
                raise self._memory_error.copy()
            await self._runs.write((b"", doc) for doc in self._buffered)
            self._buffered, self._size_bytes = [], 0

    async def drain(self) -> AsyncIterator[list[Document]]:
        """Yield all documents and leave the buffer empty."""
        async for records in self._runs.drain_runs():
            yield [doc for _, doc in records]
        buffered, self._buffered, self._size_bytes = self._buffered, [], 0
        for documents in drained(buffered, _OUT_RECORDS):
            await self._run.ports.yield_point(1)
            yield documents

    async def close(self) -> None:
        await self._runs.close()
