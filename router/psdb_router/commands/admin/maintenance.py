"""Maintenance of the whole cluster: `fsync` and its lock, profiling, what all shards are told."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_router.server import Router
from psdb_router.servers.shards import Shard
from psdb_server.arguments.fields import CHECKS, Field, sample_rate
from psdb_server.commands.fsync import FSYNC_FIELDS, LOCKED_INFO, lock_timeout_ms
from psdb_server.dispatch.command import Command, Reply, Request

CONFIG: str = "config"
"""The config server's name beside those of the shards."""


async def fsync(request: Request[Router]) -> Reply:
    """Have every shard write everything to its data files; with lock, lock them all."""
    router = request.node
    if request.args.get("lock"):
        return await _lock(request)
    replies = dict(await router.routing.broadcast("admin", {"fsync": 1}))
    raw = {shard: {"numFiles": reply["numFiles"], "ok": 1.0} for shard, reply in replies.items()}
    return {"numFiles": 1, "all": {"raw": raw}}


async def _all_servers(request: Request[Router]) -> list[tuple[str, Shard]]:
    routing = request.node.routing
    return list(({CONFIG: routing.config} | dict(await routing.shards())).items())


async def _lock(request: Request[Router]) -> Reply:
    """Lock the config server and every shard, or none."""
    command: Document = {
        "fsync": 1,
        "lock": True,
        "fsyncLockAcquisitionTimeoutMillis": lock_timeout_ms(request),
    }
    locked: list[Shard] = []
    count = 0
    try:
        for _name, channel in await _all_servers(request):
            reply = await channel.command("admin", command)
            locked.append(channel)
            count = max(count, reply["lockCount"])
    except BaseException:
        for channel in locked:
            await channel.command("admin", {"fsyncUnlock": 1})
        raise
    return {**LOCKED_INFO, "lockCount": Int64(count)}


async def fsync_unlock(request: Request[Router]) -> Reply:
    """Take back one lock of every shard and of the config server."""
    count = 0
    failure: MongoError | None = None
    for _name, channel in await _all_servers(request):
        try:
            reply = await channel.command("admin", {"fsyncUnlock": 1})
            count = max(count, reply["lockCount"])
        except MongoError as error:
            failure = error
    if failure is not None:
        raise failure
    return {"info": "fsyncUnlock completed", "lockCount": Int64(count)}


async def compact(_request: Request[Router]) -> Reply:
    """Refuse what is done to one member after the other."""
    raise MongoError(Code.COMMAND_NOT_SUPPORTED, "compact not allowed through mongos")


async def lock_info(request: Request[Router]) -> Reply:
    """Tell what every shard says of its locks."""
    replies = await request.node.routing.broadcast("admin", {"lockInfo": 1})
    return {"raw": {shard: {"lockInfo": reply["lockInfo"], "ok": 1.0} for shard, reply in replies}}


async def profile(request: Request[Router]) -> Reply:
    """Tell or change what the router logs as slow; a router has no collection to profile into."""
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
    reply: Document = {"was": 0, "slowms": router.slow_ms, "sampleRate": router.sample_rate}
    rate = sample_rate(args.get("sampleRate"))
    if "slowms" in args:
        router.slow_ms = args["slowms"]
    if rate is not None:
        router.sample_rate = rate
    return reply


async def append_oplog_note(request: Request[Router]) -> Reply:
    """Have every shard log a note, later than all that this router has heard of."""
    router, body = request.node, request.body
    names = ("data", "maxClusterTime", "writeConcern")
    given: Document = {key: body[key] for key in names if key in body}
    replies = await router.routing.broadcast(
        "admin", {"appendOplogNote": 1, **given, "$clusterTime": {"clusterTime": router.clock.now}}
    )
    failed = {
        key: reply[key] for _, reply in replies for key in ("writeConcernError",) if key in reply
    }
    return {"raw": {shard: {"ok": 1.0} for shard, _ in replies}, **failed}


COMMANDS = (
    Command(
        "appendOplogNote",
        append_oplog_note,
        strict=False,
        admin_only=True,
        write_concern=True,
        help="Add a no-op entry to the oplog of every shard.",
    ),
    Command("compact", compact, strict=False, help="Of members only."),
    Command(
        "fsync",
        fsync,
        FSYNC_FIELDS,
        admin_only=True,
        help="Have every shard write everything to its data files; with lock, keep writes out.",
    ),
    Command(
        "fsyncUnlock",
        fsync_unlock,
        strict=False,
        admin_only=True,
        help="Let writes in again after fsync.",
    ),
    Command("lockInfo", lock_info, admin_only=True, help="Locks and who waits for them."),
    Command(
        "profile",
        profile,
        (Field("slowms", "int"), Field("sampleRate", "number"), Field("filter", "any")),
        help="Change what the router logs as slow.",
    ),
)
