"""Cluster-wide maintenance commands: `fsync` and its lock, `profile`, `appendOplogNote`."""

from __future__ import annotations

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.server import Router
from psdb_server.arguments.fields import CHECKS, sample_rate
from psdb_server.commands.fsync import LOCKED_INFO, lock_timeout_ms
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.shards import Shard

CONFIG: str = "config"
"""The shard name under which the config server is listed."""


async def fsync(request: Request[Router]) -> Reply:
    """Flush every shard to its data files, or lock the cluster against writes."""
    router = request.node
    if request.args.get("lock"):
        return await _lock_cluster(request)
    replies = dict(await router.routing.broadcast("admin", {"fsync": 1}))
    raw = {shard: {"numFiles": reply["numFiles"], "ok": 1.0} for shard, reply in replies.items()}
    return {"numFiles": 1, "all": {"raw": raw}}


async def all_servers(request: Request[Router]) -> list[tuple[str, Shard]]:
    routing = request.node.routing
    return list(({CONFIG: routing.config.channel} | dict(await routing.shards())).items())


async def _lock_cluster(request: Request[Router]) -> Reply:
    """Lock the config server and every shard, or none."""
    command: Document = {
        "fsync": 1,
        "lock": True,
        "fsyncLockAcquisitionTimeoutMillis": lock_timeout_ms(request),
    }
    locked: list[Shard] = []
    count = 0
    try:
        for _name, channel in await all_servers(request):
            reply = await channel.command("admin", command)
            locked.append(channel)
            count = max(count, reply["lockCount"])
    except BaseException:
        for channel in locked:
            await channel.command("admin", {"fsyncUnlock": 1})
        raise
    return {**LOCKED_INFO, "lockCount": Int64(count)}


async def fsync_unlock(request: Request[Router]) -> Reply:
    """Release one `fsync` lock on the config server and on every shard."""
    count = 0
    failure: MongoError | None = None
    for _name, channel in await all_servers(request):
        try:
            reply = await channel.command("admin", {"fsyncUnlock": 1})
            count = max(count, reply["lockCount"])
        except MongoError as error:
            failure = error
    if failure is not None:
        raise failure
    return {"info": "fsyncUnlock completed", "lockCount": Int64(count)}


async def compact(_request: Request[Router]) -> Reply:
    """Reject `compact`, which must be run on each member directly."""
    raise MongoError(Code.COMMAND_NOT_SUPPORTED, "compact not allowed through mongos")


async def lock_info(request: Request[Router]) -> Reply:
    replies = await request.node.routing.broadcast("admin", {"lockInfo": 1})
    return {"raw": {shard: {"lockInfo": reply["lockInfo"], "ok": 1.0} for shard, reply in replies}}


async def profile(request: Request[Router]) -> Reply:
    """Get or set the slow-operation log settings; a router has no profiler collection."""
    router, args = request.node, request.args
    level: int = CHECKS["int"](request.target, "profile.profile")
    if level not in (-1, 0):
        raise MongoError(
            Code.BAD_VALUE, "Profiling is not permitted on mongoS: the level must be 0 or -1"
        )
    if "filter" in args:
        raise MongoError(
            Code.NOT_IMPLEMENTED, "profile with a filter is not supported by PSDB's router yet"
        )
    reply: Document = {
        "was": 0,
        "slowms": router.slow_log.slow_ms,
        "sampleRate": router.slow_log.sample_rate,
    }
    rate = sample_rate(args.get("sampleRate"))
    if "slowms" in args:
        router.slow_log.slow_ms = args["slowms"]
    if rate is not None:
        router.slow_log.sample_rate = rate
    return reply


async def append_oplog_note(request: Request[Router]) -> Reply:
    """Write a no-op entry on every shard, later than any cluster time this router has seen."""
    router, body = request.node, request.body
    names = ("data", "maxClusterTime", "writeConcern")
    given: Document = {key: body[key] for key in names if key in body}
    replies = await router.routing.broadcast("admin", {"appendOplogNote": 1, **given})
    failed = {
        key: reply[key] for _, reply in replies for key in ("writeConcernError",) if key in reply
    }
    return {"raw": {shard: {"ok": 1.0} for shard, _ in replies}, **failed}


COMMANDS = (
    bind("appendOplogNote", append_oplog_note),
    # It is refused whatever its arguments are.
    replace(bind("compact", compact), target="any", fields=(), strict=False),
    bind("fsync", fsync),
    bind("fsyncUnlock", fsync_unlock),
    bind("lockInfo", lock_info),
    bind("profile", profile),
)
