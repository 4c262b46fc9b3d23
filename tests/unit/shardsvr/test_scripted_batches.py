"""A scripted filter decodes a whole batch at once, so the batch's length bounds its memory."""

import asyncio
from itertools import islice
from types import SimpleNamespace
from unittest.mock import AsyncMock

from psdb_base.encoding.bson_codec import encode
from psdb_query.context import CompileContext
from psdb_query.filters import compile_filter
from psdb_shardsvr.planning.javascript import ScriptedExecution
from psdb_store.records.record import Record

COUNT = 3000


class Scan:
    """The plan below the filter, which notes the length of each batch."""

    def __init__(self):
        self._records = (Record(n, encode({"_id": n}), 0) for n in range(COUNT))
        self.lengths, self.done, self.refreshed = [], False, lambda record: record

    def open(self):
        return self

    def next_batch(self, count):
        records = list(islice(self._records, count))
        self.lengths.append(len(records))
        self.done = not records
        return records


def test_a_filter_that_matches_nothing_decodes_few_documents_at_once():
    async def read():
        while not execution.done:
            assert not await execution.fetch(AsyncMock(), COUNT)

    state = SimpleNamespace(collection=SimpleNamespace(data_size_bytes=0))
    nothing, scan = compile_filter({"_id": -1}, CompileContext()), Scan()
    query = SimpleNamespace(filter=nothing, state=state, env={}, sort=None, skip=0, limit=None)
    execution = ScriptedExecution(query, scan, SimpleNamespace(used=False))
    asyncio.run(read())
    assert sum(scan.lengths) == COUNT
    assert max(scan.lengths) <= 256
