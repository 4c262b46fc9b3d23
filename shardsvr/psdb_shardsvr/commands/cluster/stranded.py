"""Internal commands that count, read and delete a shard's stranded documents."""

from __future__ import annotations

from contextlib import aclosing
from typing import Final

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.member import Member
from psdb_shardsvr.migration.orphans import delete_orphans
from psdb_shardsvr.migration.stranded import count_stranded, set_hidden, stranded_records

_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 2**20


async def count(request: Request[Member]) -> Reply:
    total = await count_stranded(
        request.node.migrations, request.args["ns"], request.op.yield_point
    )
    return {"count": Int64(total)}


async def read(request: Request[Member]) -> Reply:
    """Return the first batch of stranded documents, and their record ids."""
    records = stranded_records(request.node.migrations, request.args["ns"], request.op.yield_point)
    batch: dict[int, bytes] = {}
    size = 0
    async with aclosing(records):
        async for record in records:
            size += len(record.raw)
            if batch and (size > _BATCH_BYTES or len(batch) == _BATCH_DOCUMENTS):
                break
            batch[record.rid] = record.raw
    if not batch:  # the recovery is complete
        await set_hidden(request.node.migrations, request.args["ns"], is_hidden=False)
    return {"rids": list(batch), "documents": Binary(b"".join(batch.values()))}


async def release(request: Request[Member]) -> Reply:
    """Delete a batch that is now stored elsewhere, unless a client has changed it since `read`."""
    member, args = request.node, request.args
    collection = member.engine.collection(*split_namespace(args["ns"]))
    if collection is None:
        return {}
    saved = dict(zip(args["rids"], bson_codec.split(bytes(args["documents"])), strict=True))

    def check() -> None:
        if any(record.raw != saved[record.rid] for record in collection.get_all(args["rids"])):
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                "a stranded document was updated during its recovery: repeat the command",
            )

    records = collection.get_all(args["rids"])
    await delete_orphans(
        member.sharding, member.engine, collection, records, "rangeDeletion", check
    )
    return {}


COMMANDS = (
    bind("_shardsvrCountStranded", count),
    bind("_shardsvrReadStranded", read),
    bind("_shardsvrReleaseStranded", release),
)
