"""Encoding of computed results as BSON. Those of a pipeline come in chunks that do not block."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.shared_arrays import SharedArrays
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX, YIELD_BYTES
from psdb_base.scheduling.pausing import pausable
from psdb_query.stages.ports import Batch, EncodedBatch, PipelinePorts


@pausable
async def encode_batches(
    ports: PipelinePorts,
    batches: AsyncIterator[Batch],
    oversized: Callable[[bytes], Iterable[bytes]] | None = None,
) -> AsyncIterator[list[bytes]]:
    """Encode a pipeline's batches for a cursor, in chunks of bounded size.

    Documents that share values can be small in memory yet many megabytes each when encoded. Raises
    BSONObjectTooLarge (10334) for a document that cannot fit in a reply, unless `oversized`
    supplies what takes its place.
    """
    shared = SharedArrays()
    async for batch in batches:
        if type(batch) is EncodedBatch:
            yield batch
            continue
        chunk: list[bytes] = []
        size = 0
        encode = shared.encoder_for(batch)
        for document in batch:
            raw = encode(document)
            if len(raw) <= DOCUMENT_INTERNAL_BYTES_MAX:
                chunk.append(raw)
            elif oversized is None:
                raise _too_large(len(raw), document)
            else:
                chunk += oversized(raw)
            size += len(raw)
            if size > YIELD_BYTES:
                yield chunk
                await ports.yield_point()
                chunk, size = [], 0
        if chunk:
            yield chunk


def encode_result(document: Document) -> bytes:
    """Encode the result of a projection. Raises BSONObjectTooLarge (10334) like a pipeline."""
    if len(raw := bson_codec.encode(document)) > DOCUMENT_INTERNAL_BYTES_MAX:
        raise _too_large(len(raw), document)
    return raw


def _too_large(size: int, document: Document) -> MongoError:
    first = next(iter(document), "")
    return MongoError(
        Code.BSON_OBJECT_TOO_LARGE,
        f"BSONObj size: {size} (0x{size:X}) is invalid. Size must be between 0 and "
        f"{DOCUMENT_INTERNAL_BYTES_MAX}(16MB) First element: {first}",
    )
