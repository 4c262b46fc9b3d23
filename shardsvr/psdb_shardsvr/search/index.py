"""One search index on one member: its initial build, and the backlog of changes after it.

A write only appends to the backlog. A background task applies the backlog in slices, and a search
first applies whatever is left, so every acknowledged write is searchable. Each slice is
synchronous, so any number of tasks can drive it without a lock.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Final

from psdb_base.documents.values import Document
from psdb_query.search.engines import parse_definition
from psdb_server.dispatch.operations import Operations
from psdb_shardsvr.search.synonyms import SynonymSources
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_world.ports import Clock

_SLICE_DOCUMENTS: Final = 128
_SLICE_BYTES: Final = 256 * 1024
_BATCHING_SECONDS: Final = 0.05
"""How long the background task lets changes accumulate, to stay out of the way of the writer."""


class SearchIndex:
    """The contents of one version of a definition, which follow a collection's records.

    Args:
        spec: The stored definition: `id`, `name`, `type`, `version` and `definition`.
        delay_seconds: Returns how long a change stays invisible.
        is_new: Whether the index has just been created, so that the delay applies to it too.
    """

    def __init__(
        self,
        collection: Collection,
        spec: Document,
        clock: Clock,
        delay_seconds: Callable[[], float],
        *,
        is_new: bool,
    ) -> None:
        self.spec = spec
        self._collection = collection
        self._clock = clock
        self._delay_seconds = delay_seconds
        definition = parse_definition(spec["type"], spec["definition"])
        self.contents = definition.create_contents()
        self.synonyms = SynonymSources(definition.synonym_sources, self.contents)
        self._created = clock.monotonic() if is_new and delay_seconds() else None
        self._build_after: int | None = 0
        self._build_end = collection.next_rid
        self._build_total = collection.count
        self._built = 0
        self._is_ready = False
        self._delayed: deque[tuple[float, int, Record | None]] = deque()
        self._backlog: OrderedDict[int, Record | None] = OrderedDict()
        self._applied = 0
        self._wake = asyncio.Event()
        self.is_closed = False
        collection.observers += (self._note_change,)

    def close(self) -> None:
        """Stop following the collection. Searches in progress keep the contents."""
        self.is_closed = True
        self._collection.unobserve(self._note_change)
        self.synonyms.close()
        self._delayed.clear()
        self._backlog.clear()
        self._wake.set()

    @property
    def is_pending(self) -> bool:
        """Whether the visibility delay still hides the whole index."""
        if self._created is not None and self._is_due(self._created):
            self._created = None
        return self._created is not None

    @property
    def status(self) -> str:
        if self.is_pending:
            return "PENDING"
        return "READY" if self._is_ready else "BUILDING"

    def _is_due(self, since: float) -> bool:
        return self._clock.monotonic() >= since + self._delay_seconds()

    def _note_change(self, rid: int, record: Record | None) -> None:
        if self._delayed or self._delay_seconds():
            self._delayed.append((self._clock.monotonic(), rid, record))
        else:
            self._backlog[rid] = record
        self._wake.set()

    # -- applying changes ------------------------------------------------------------------------

    async def catch_up(self, pause: Callable[[], Awaitable[None]]) -> None:
        """Finish the build, and apply the changes that are due now. `pause` runs between slices."""
        while self._delayed and self._is_due(self._delayed[0][0]):
            _, rid, record = self._delayed.popleft()
            self._backlog[rid] = record
        # Later changes go to the end of the backlog, so a busy writer cannot prolong this.
        target = self._applied + len(self._backlog)
        while not self.is_closed:
            if self._build_after is not None:
                self._build_slice(self._build_after)
            elif self._applied < target:
                self._apply_slice()
            with closing(self.contents.settle()) as steps:
                for _ in steps:
                    await pause()
            if self._build_after is None and self._applied >= target:
                self._is_ready = True
                return
            await pause()

    def _build_slice(self, after: int) -> None:
        records = self._collection.scan(after, _SLICE_DOCUMENTS)
        records = [record for record in records if record.rid < self._build_end]
        if not records:
            self._build_after = None
        size = 0
        for record in records:
            self.contents.put(record.rid, record.peek())
            self._build_after, self._built = record.rid, self._built + 1
            size += len(record.raw)
            if size > _SLICE_BYTES:
                return

    def _apply_slice(self) -> None:
        size = 0
        for _ in range(min(_SLICE_DOCUMENTS, len(self._backlog))):
            rid, record = next(iter(self._backlog.items()))
            if record is None:
                self.contents.remove(rid)
            else:
                self.contents.put(rid, record.peek())
                size += len(record.raw)
            del self._backlog[rid]  # only now, because reading an evicted record can fail
            self._applied += 1
            if size > _SLICE_BYTES:
                return

    # -- the background task ---------------------------------------------------------------------

    async def maintain(self, operations: Operations) -> None:
        """Build the index, then apply changes as they become due, until it is closed."""
        await self._build(operations)
        while not self.is_closed:
            if not self._delayed and not self._backlog:
                self._wake.clear()
                await self._wake.wait()
            await asyncio.sleep(_BATCHING_SECONDS)
            await self.catch_up(_yield)

    async def _build(self, operations: Operations) -> None:
        """Run the initial build as an operation that `currentOp` shows."""
        op = operations.show(None, "createSearchIndexes", self._collection.db)
        op.ns = self._collection.ns
        op.command = {"createSearchIndexes": self._collection.name, "name": self.spec["name"]}

        async def report() -> None:
            done, total = self._built, max(self._build_total, 1)
            message = f"Search Index Build: scanning collection: {done}/{total}"
            op.progress = {"msg": f"{message} {100 * done // total}%", "done": done, "total": total}
            await _yield()

        try:
            await self.catch_up(report)
        finally:
            operations.end(op)


async def _yield() -> None:
    await asyncio.sleep(0)
