"""The results of a shard as the input of the router's stages."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.stages.fragments import Reassembly
from psdb_query.stages.meta import with_scores
from psdb_query.stages.model import close
from psdb_query.stages.ports import Batch, EncodedBatch, PipelinePorts
from psdb_router.passthrough import Passthrough
from psdb_router.reads.merged_cursors import ShardCursor
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.peers.shards import Shard

BATCH_DOCUMENTS: Final = 1000


@pausable
async def documents_of(stream: ShardCursor, ports: PipelinePorts) -> AsyncIterator[Batch]:
    """Yield the decoded batches of a shard cursor."""
    async for raws in batches_of(stream, ports):
        yield with_scores(bson_codec.decode_all(raws))


async def batches_of(stream: ShardCursor, ports: PipelinePorts) -> AsyncIterator[EncodedBatch]:
    """Yield the batches of a shard cursor, prefetching the next one."""
    reassembly = Reassembly()
    while True:
        if not stream.batch and not stream.at_end:
            await stream.fill()
        if not stream.batch:
            return
        raws = reassembly.completed_by(list(stream.batch))
        stream.batch.clear()
        stream.prefetch()
        for start in range(0, len(raws), BATCH_DOCUMENTS):
            yield EncodedBatch(raws[start : start + BATCH_DOCUMENTS])
            await ports.yield_point(min(BATCH_DOCUMENTS, len(raws) - start))


@pausable
async def as_results(batches: AsyncIterator[list[Any]]) -> AsyncIterator[Batch]:
    """Pass on BSON that no stage has read. `encode_batches` must refuse a reassembled document."""
    try:
        async for raws in batches:
            fits = max(map(len, raws)) <= DOCUMENT_INTERNAL_BYTES_MAX
            yield EncodedBatch(raws) if fits else bson_codec.decode_all(raws)
    finally:
        await close(batches)


async def statistics_of(
    passthrough: Passthrough,
    db: str,
    command: Document,
    targets: list[tuple[Shard, RoutingMetadata | None]],
) -> list[Document]:
    """Explain a command on some shards, because the replies of a cursor have no statistics."""
    explain = explain_command(command, "executionStats") | passthrough.for_read()
    return await passthrough.run_on_each(targets, db, explain)


def explain_command(command: Document, verbosity: str) -> Document:
    inner = {name: value for name, value in command.items() if name not in GENERIC_FIELDS}
    return {"explain": inner, "verbosity": verbosity}
