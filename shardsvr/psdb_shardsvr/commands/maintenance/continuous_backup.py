"""The server side of a continuous backup, which pins nothing; see `psdb.archive`."""

from __future__ import annotations

from typing import Final

import msgspec
from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_server.auth.client_login import LOGINS, exposed_password
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.maintenance.backups import PIECE_BYTES, PIECE_ENTRIES
from psdb_shardsvr.member import Member
from psdb_store.engine import Engine
from psdb_store.files import secured_mark
from psdb_store.log.entry import LogEntry
from psdb_store.log.history import position_at
from psdb_store.log.segments import Position, entry_previous
from psdb_world.hybrid_clock import timestamp_to_int

_REPLY_BYTES: Final = 8 * 1024 * 1024
_LOGINS: Final = f"config.{LOGINS}"


async def read_log(request: Request[Member]) -> Reply:
    """Return the committed entries after a position, or without one the position of the last.

    With `time`, the committed log then reaches that time. A long result takes several requests,
    each with the `offset` that it has reached.
    """
    member, args = request.node, request.args
    engine = _engine_of_primary(member)
    if "after" not in args:
        return {"end": msgspec.to_builtins(await _position(engine, engine.commit_index))}
    after, is_early = args["after"], False
    if "time" in args:
        engine.clock.observe(args["time"])
        is_early = engine.versions.committed_at < timestamp_to_int(args["time"])
    # A new or a deposed primary may not know of all committed entries until it commits its own.
    if is_early or (after > engine.commit_index and member.replica_set is not None):
        engine.writer.check_writable()
        await engine.committed(engine.writer.append_noop())
    if after > engine.commit_index:
        return {"isForeign": True}
    if after + 1 < engine.journal.first_index:
        return {"gap": f"its journal no longer has entry {after + 1}"}
    lines = await engine.log_reader.read_lines(after, PIECE_ENTRIES, PIECE_BYTES)
    own = entry_previous(lines[0]) if lines else (await _position(engine, after)).hash
    if own != args.get("hash"):
        return {"isForeign": True}
    has_password = any(map(_has_login, lines))
    if has_password and not (member.enforces_auth or request.is_from_server):  # a router decides
        raise exposed_password()
    data, offset = b"\n".join([*lines, b""]), args.get("offset", 0)
    return {
        "data": Binary(data[offset : offset + _REPLY_BYTES]),
        "size": len(data),
        "hasMore": len(lines) == PIECE_ENTRIES or len(data) >= PIECE_BYTES,
        "hasPassword": has_password,
    }


def _engine_of_primary(member: Member) -> Engine:
    if not member.is_primary:
        raise MongoError(Code.NOT_WRITABLE_PRIMARY, "a continuous backup follows the primary")
    return member.engine


async def _position(engine: Engine, index: int) -> Position:
    for known in (engine.journal.end, engine.journal.segments[0].before):
        if known.index == index:
            return known
    return position_at((await engine.log_reader.read_lines(index - 1, 1))[0])


def _has_login(line: bytes) -> bool:
    if _LOGINS.encode() not in line or b'"pwd"' not in line:
        return False
    return any(effect.ns == _LOGINS for effect in LogEntry.parse(line).effects)


async def report(request: Request[Member]) -> Reply:
    """Record the progress of a follower, its new history or its end. Return all records."""
    member, args, name = request.node, request.args, request.target
    engine, records = _engine_of_primary(member), member.backup_records
    # Any write would keep a member that runs as a standalone from rejoining its set.
    is_outside_set = member.replica_set is None and bool(engine.state.memberships)
    may_write = not (is_outside_set or member.fsync_lock.locks or engine.writer.failure)
    if not (args.get("forget") or "replaces" in args):
        await records.report(name, args, may_write=may_write)
    elif not may_write:
        raise MongoError(Code.ILLEGAL_OPERATION, "the server takes no writes; see psdb status")
    elif args.get("forget"):
        await records.forget(name)
    else:
        await records.begin(name, args.get("history", ""), args["replaces"])
    is_secured = member.enforces_auth or secured_mark.exists(member.world.disk, engine.dbpath)
    return {"backups": records.rows(), "secured": is_secured}


async def status(request: Request[Member]) -> Reply:
    """Only the primary knows the lag, so another member lists nothing."""
    return {"backups": request.node.backup_records.reached() if request.node.is_primary else []}


COMMANDS = (
    bind("_psdbBackupLog", read_log),
    bind("_psdbBackupReport", report),
    bind("psdbBackupStatus", status),
)
