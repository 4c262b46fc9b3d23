"""The `replSet*` commands, and the internal `_replSet*` commands that members send each other."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.filters.operands import is_true
from psdb_query.numeric import clamp_to_long, to_double
from psdb_server.arguments.fields import CHECKS, is_number
from psdb_server.diagnostics.findings import documents
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.member import Member
from psdb_shardsvr.replication import (
    force_guard,
    forced,
    identity,
    incarnations,
    membership,
    restored,
    status,
    stepdown,
)
from psdb_shardsvr.replication.consensus.raft_config import TICK_SECONDS
from psdb_shardsvr.replication.heartbeats import describe
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_shardsvr.replication.snapshots import TAKES_DERIVED
from psdb_shardsvr.replication.states import REMOVED
from psdb_shardsvr.replication.transport import parts_of
from psdb_store.log.hard_state import OPLOG_BYTES

DEFAULT_STEP_DOWN_SECONDS: Final = 60
_RESIZE_LEAST: Final = {"size": 990, "minRetentionHours": 0}
_OPLOG_MEGABYTES_MAX: Final = 2**30


def replica_set_of(request: Request[Member]) -> ReplicaSet:
    """Return the member's replica set. Raises NoReplicationEnabled (76) on a standalone."""
    replica_set = request.node.replica_set
    if replica_set is None:
        raise MongoError(Code.NO_REPLICATION_ENABLED, "not running with --replSet")
    return replica_set


def initiated(request: Request[Member]) -> ReplicaSet:
    """Return the member's replica set. Raises NotYetInitialized (94) if it is unconfigured."""
    replica_set = replica_set_of(request)
    if replica_set.config is None:
        raise MongoError(
            Code.NOT_YET_INITIALIZED,
            "no replset config has been received",
            extra={"info": "run rs.initiate(...) if not yet done for the set"},
        )
    return replica_set


# -- between members -------------------------------------------------------------------------------


async def raft(request: Request[Member]) -> Reply:
    """Process a Raft message."""
    _take(request, request.body)
    return {}


def _take(request: Request[Member], body: Document) -> None:
    replica_set_of(request).transport.take(body, request.connection)


async def part(request: Request[Member]) -> Reply:
    """Process one fragment of a Raft message that is too large for a single frame."""
    args = request.args
    whole = parts_of(request.connection).take(
        args["_replSetPart"], args["offset"], args["total"], bytes(args["data"])
    )
    if whole is not None:
        _take(request, whole)
    return {}


async def advance(request: Request[Member]) -> Reply:
    """Advance the log to a cluster time that a read on a secondary is waiting for."""
    replica_set = replica_set_of(request)
    member = request.node
    if not replica_set.is_primary:
        raise MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary")
    member.clock.observe(request.target)
    if member.engine.state.last_time < request.target:
        member.engine.writer.append_noop()
    return {}


async def snapshot_piece(request: Request[Member]) -> Reply:
    """Store one piece of an incoming snapshot."""
    args = request.args
    await replica_set_of(request).snapshots.take(
        args["from"], args["_replSetSnapshot"], args["file"], args["offset"], bytes(args["data"])
    )
    return {TAKES_DERIVED: True}


async def snapshot_end(request: Request[Member]) -> Reply:
    """Verify and install a completely received snapshot."""
    args = request.args
    await replica_set_of(request).snapshots.end(
        args["from"], args["_replSetSnapshotEnd"], args["m"]
    )
    return {}


async def seed(request: Request[Member]) -> Reply:
    """Log a forced configuration, because this member's log is the most up-to-date."""
    await forced.become_seed(initiated(request), request.target, request.args["term"])
    return {}


async def writes_after(request: Request[Member]) -> Reply:
    engine, term = initiated(request).storage.engine, request.args["term"]
    return {"found": await force_guard.has_writes_after(engine, term, request.target)}


async def heartbeat(request: Request[Member]) -> Reply:
    """Record the sender's status and reply with this member's."""
    replica_set = replica_set_of(request)
    if request.body.get("setId") not in (None, "", replica_set.set_id):
        if not replica_set.set_id:
            replica_set.invited_by = str(request.body.get("host", ""))
        return describe(replica_set)  # the sender is of another set, and has a stale address
    await identity.on_heartbeat(replica_set, request.body)
    await incarnations.on_heartbeat(replica_set, request.body, is_request=True)
    replica_set.heartbeats.received(request.body)
    reply: Document = describe(replica_set)
    config, sender = replica_set.config, str(request.body.get("memberId", ""))
    if replica_set.is_primary and config is not None and config.by_member_id(sender) is None:
        reply["removed"] = True
    return reply


# -- replSet… --------------------------------------------------------------------------------------


async def initiate(request: Request[Member]) -> Reply:
    document = request.target if type(request.target) is dict else None
    await restored.initiate(replica_set_of(request), document)
    if document:
        return {}
    note = "no configuration specified. Using a default configuration for the set"
    return {"info2": note, "me": replica_set_of(request).own_host}


async def get_config(request: Request[Member]) -> Reply:
    """Return the configuration in effect."""
    config = initiated(request).config
    assert config is not None
    reply: Document = {"config": config.document()}
    if request.args.get("commitmentStatus"):
        reply["commitmentStatus"] = True
    return reply


async def reconfigure(request: Request[Member]) -> Reply:
    replica_set = initiated(request)
    if type(request.target) is not dict:
        raise MongoError(Code.TYPE_MISMATCH, "no configuration specified")
    change = forced.reconfigure if request.args.get("force") else membership.reconfigure
    if change is membership.reconfigure and request.node.is_primary:
        # It may wait indefinitely for a majority, so a new lock must not wait for its end.
        await request.node.fsync_lock.enter(request.op)
        request.node.fsync_lock.leave()
    await change(replica_set, request.target)
    return {}


async def get_status(request: Request[Member]) -> Reply:
    """Describe the set as this member sees it."""
    replica_set = initiated(request)
    if replica_set.state == REMOVED or replica_set.own is None:
        raise MongoError(
            Code.INVALID_REPLICA_SET_CONFIG,
            "Our replica set config is invalid or we are not a member of it",
            extra={"findings": documents(request.node.findings())},
        )
    return status.status(replica_set)


async def step_down(request: Request[Member]) -> Reply:
    """Transfer leadership and remain a secondary for the given number of seconds."""
    replica_set = initiated(request)
    seconds = _seconds(request.target, "replSetStepDown", DEFAULT_STEP_DOWN_SECONDS)
    force = request.args.get("force", False)
    catch_up = request.args.get("secondaryCatchUpPeriodSecs", 0 if force else 10)
    if catch_up > seconds:
        raise MongoError(
            Code.BAD_VALUE, "stepdown period must be longer than secondaryCatchUpPeriodSecs"
        )
    await stepdown.step_down(replica_set, seconds, catch_up, force=force)
    return {}


async def step_up(request: Request[Member]) -> Reply:
    """Make this member the primary."""
    await request.op.wait(stepdown.step_up(initiated(request)))
    return {}


async def transfer_leadership(request: Request[Member]) -> Reply:
    """Start transferring leadership to the member that ran `replSetStepUp`."""
    driver = initiated(request).driver
    assert driver is not None
    if not driver.transfer_leadership(request.target):
        raise MongoError(Code.COMMAND_FAILED, "the member cannot take over now")
    return {}


async def freeze(request: Request[Member]) -> Reply:
    """Prevent this member from standing for election for the given number of seconds."""
    replica_set = initiated(request)
    seconds = _seconds(request.target, "replSetFreeze", 0)
    driver = replica_set.driver
    assert driver is not None
    if driver.core.is_leader:
        raise MongoError(
            Code.NOT_SECONDARY,
            "cannot freeze node when primary or running for election. state: Primary",
        )
    driver.core.freeze(round(seconds / TICK_SECONDS))
    replica_set.heartbeats.send_now()
    if seconds == 0:
        return {"info": "unfreezing"}
    if seconds == 1:
        return {"warning": "you really want to freeze for only 1 second?"}
    return {}


def _seconds(value: Any, name: str, default: int) -> int:
    if not is_number(value):
        return default
    seconds: int = CHECKS["int"](value, name)
    if seconds < 0:
        raise MongoError(Code.BAD_VALUE, "stepdown period must be a positive integer")
    return seconds


async def resize_oplog(request: Request[Member]) -> Reply:
    """Change the log's retention size and period."""
    replica_set_of(request)
    engine, size, hours = request.node.engine, *map(request.args.get, _RESIZE_LEAST)
    for name, least in _RESIZE_LEAST.items():
        if not (value := to_double(request.args.get(name, least))) >= least:
            reason = f"BSON field '{name}' value must be >= {least}, actual value '{value:g}'"
            raise MongoError(Code.BAD_VALUE, reason)
    size_bytes = None if size is None else int(min(to_double(size), _OPLOG_MEGABYTES_MAX) * 2**20)
    retention_ms = None if hours is None else clamp_to_long(to_double(hours) * 3_600_000)
    async with request.node.fsync_lock.passage(request.op):
        if size_bytes is not None:
            await engine.member.mark(OPLOG_BYTES, size_bytes)
        engine.set_oplog_retention(size_bytes, retention_ms)
    return {}


async def maintenance(request: Request[Member]) -> Reply:
    """Enter or leave maintenance mode."""
    initiated(request).set_maintenance(enters=is_true(request.target))
    return {}


def _refusal(name: str, why: str) -> Any:
    async def refuse(request: Request[Member]) -> Reply:
        replica_set_of(request)
        raise MongoError(Code.NOT_IMPLEMENTED, f"{name} is not supported by PSDB: {why}")

    return refuse


COMMANDS = (
    bind("_replSetAdvance", advance),
    bind("_replSetHeartbeat", heartbeat),
    bind("_replSetPart", part),
    bind("_replSetRaft", raft),
    bind("_replSetSeed", seed),
    bind("_replSetSnapshot", snapshot_piece),
    bind("_replSetSnapshotEnd", snapshot_end),
    bind("_replSetWritesAfter", writes_after),
    bind(
        "replSetAbortPrimaryCatchUp",
        _refusal("replSetAbortPrimaryCatchUp", "a new primary has no catch-up phase"),
    ),
    bind("_replSetTransferLeadership", transfer_leadership),
    bind("replSetStepUp", step_up),
    bind("replSetFreeze", freeze),
    bind("replSetGetConfig", get_config),
    bind("replSetGetStatus", get_status),
    bind("replSetInitiate", initiate),
    bind("replSetMaintenance", maintenance),
    bind("replSetReconfig", reconfigure),
    bind("replSetResizeOplog", resize_oplog),
    bind("replSetStepDown", step_down),
    bind(
        "replSetSyncFrom", _refusal("replSetSyncFrom", "every member replicates from the primary")
    ),
)
