"""The local input of a join, which an algorithm may read ahead to learn whether it is small."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator

from psdb_base.errors import MongoError, is_interruption
from psdb_query.stages.batch_sizes import BATCH_BYTES, memory_of
from psdb_query.stages.ports import Batch


class Lookahead(AsyncIterator[Batch]):
    """Delivers the batches of a stream. An error that was read ahead keeps its place among them."""

    def __init__(self, source: AsyncIterator[Batch]) -> None:
        self._source = source
        self._current: Batch = []
        self._ahead: deque[Batch] = deque()
        self._error: MongoError | None = None

    async def __anext__(self) -> Batch:
        if self._error is not None and not self._ahead:
            raise self._error.copy()
        self._current = self._ahead.popleft() if self._ahead else await anext(self._source)
        return self._current

    async def remaining(self, most: int) -> Batch | None:
        """Return the current and all later documents, or None if they are many. Call it once."""
        documents = list(self._current)
        try:
            while len(documents) <= most and memory_of(documents) <= BATCH_BYTES:
                if (batch := await anext(self._source, None)) is None:
                    return documents
                self._ahead.append(batch)
                documents += batch
        except MongoError as error:
            if is_interruption(error):
                raise
            self._error = error.copy()
        return None
