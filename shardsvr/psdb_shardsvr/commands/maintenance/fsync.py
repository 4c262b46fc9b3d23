"""`fsync` and `fsyncUnlock`, which flush the data files and optionally block writes."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_server.commands.fsync import FSYNC_FIELDS, LOCKED_INFO, lock_timeout_ms
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.member import Member
from psdb_store.files.snapshot import WITH_LOG


async def fsync(request: Request[Member]) -> Reply:
    """Write a checkpoint. Acknowledged writes are already durable in the journal."""
    member = request.node
    if not request.args.get("lock"):
        await member.engine.checkpoint()
        return {"numFiles": 1}
    locks = await member.fsync_lock.lock(lock_timeout_ms(request))
    try:
        if request.target != WITH_LOG:  # a backup by a 0.3.0 router needs no room
            await member.engine.checkpoint()
    except BaseException:
        member.fsync_lock.unlock()
        raise
    request.log.warning(20469, "mongod is locked and no writes are allowed", lockCount=locks)
    return {**LOCKED_INFO, "lockCount": Int64(locks)}


async def fsync_unlock(request: Request[Member]) -> Reply:
    """Release one lock. Writes resume after the last is released."""
    locks = request.node.fsync_lock.unlock()
    return {"info": "fsyncUnlock completed", "lockCount": Int64(locks)}


COMMANDS = (
    Command(
        "fsync",
        fsync,
        FSYNC_FIELDS,
        admin_only=True,
        help="Flush all data to the data files and optionally block writes.",
    ),
    Command(
        "fsyncUnlock",
        fsync_unlock,
        strict=False,
        admin_only=True,
        help="Release a lock taken by fsync.",
    ),
)
