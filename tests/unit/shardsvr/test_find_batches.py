"""The source of a `find` returns often, because only its cursor can end a batch early."""

import asyncio
from unittest.mock import AsyncMock

from psdb_base.encoding.bson_codec import encode
from psdb_base.limits import YIELD_BYTES
from psdb_shardsvr.commands.queries.find import FindSource
from psdb_store.records.record import Record

LARGE = encode({"text": "x" * (YIELD_BYTES // 4)})


class Endless:
    done = False

    async def fetch(self, _op, count):
        return [Record(n, LARGE, 0) for n in range(count)]


def test_a_fetch_of_large_documents_does_not_fill_a_whole_batch():
    source = FindSource(Endless(), None, 1, None, None)
    assert len(asyncio.run(source.fetch(AsyncMock(), 4096))) == 4
    assert not source.exhausted
