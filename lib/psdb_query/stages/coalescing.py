"""Combining small batches of documents, for which the fixed costs of a stage would dominate."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import Pause
from psdb_query.stages.batch_sizes import BATCH_BYTES, memory_of
from psdb_query.stages.meta import MetaBatch
from psdb_query.stages.model import Run, close
from psdb_query.stages.ports import Batch

_COALESCED_DOCUMENTS: Final = 256


async def coalesce_batches(source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
    """Yield the same documents in fewer batches.

    Batches that took long enough to cause a pause are yielded immediately, because freeing many
    at once would stall the event loop.
    """
    pending: Batch = []
    pauses, size = Pause.count, 0
    try:
        async for batch in source:
            await run.ports.yield_point(len(batch))
            if type(batch) is MetaBatch or (not pending and len(batch) >= _COALESCED_DOCUMENTS):
                if pending:
                    yield pending
                    pending = []
                yield batch
                continue
            pending = pending + batch
            size += memory_of(batch)
            if len(pending) >= _COALESCED_DOCUMENTS or size >= BATCH_BYTES or Pause.count != pauses:
                yield pending
                pending, pauses, size = [], Pause.count, 0
        if pending:
            yield pending
    except MongoError as error:
        if pending and not is_interruption(error):  # see `Transform.run`
            yield pending
        raise
    finally:
        await close(source)
