"""`fsync` and `fsyncUnlock`, which flush the data files and optionally block writes."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_server.commands.fsync import LOCKED_INFO, lock_timeout_ms
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.member import Member
from psdb_store.engine import Engine


async def fsync(request: Request[Member]) -> Reply:
    """Write a checkpoint. Acknowledged writes are already durable in the journal."""
    member = request.node
    if not request.args.get("lock"):
        await member.engine.checkpoint()
        return {"numFiles": 1}
    locks = await member.fsync_lock.lock(lock_timeout_ms(request))
    try:
        await _freeze(member)
    except BaseException:
        _unlock(member)
        raise
    request.log.warning(20469, "mongod is locked and no writes are allowed", lockCount=locks)
    return {**LOCKED_INFO, "lockCount": Int64(locks)}


async def fsync_unlock(request: Request[Member]) -> Reply:
    """Release one lock. Writes resume after the last is released."""
    locks = _unlock(request.node)
    return {"info": "fsyncUnlock completed", "lockCount": Int64(locks)}


async def _freeze(member: Member) -> None:
    """Stop the writers that do not consult the lock: replication and checkpoints."""
    replica_set = member.replica_set
    if replica_set is not None and replica_set.driver is not None:
        await replica_set.driver.pause()
        replica_set.heartbeats.send_now()
    for engine in _engines(member):
        await engine.checkpoint()
        if member.fsync_lock.is_frozen:  # another client may have unlocked it already
            await engine.checkpointer.hold()
        await engine.journal.settle()


def _unlock(member: Member) -> int:
    if locks := member.fsync_lock.unlock():
        return locks
    for engine in _engines(member):
        engine.checkpointer.is_held = False
    replica_set = member.replica_set
    if replica_set is not None and replica_set.driver is not None:
        replica_set.driver.resume()
        replica_set.heartbeats.send_now()
    return 0


def _engines(member: Member) -> list[Engine]:
    return [one.engine for one in (member.storage, member.storage.unreplicated) if one is not None]


COMMANDS = (bind("fsync", fsync), bind("fsyncUnlock", fsync_unlock))
