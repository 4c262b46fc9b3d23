"""The server side of `psdb backup`, which streams the last checkpoint and the log after it.

Writes are not blocked, and no file is written for it. The files are pinned until the backup ends or
has been idle for ten minutes. The backup of a cluster also cuts each log at one cluster time; see
`psdb_router.commands.admin.backup`.
"""

from __future__ import annotations

from bson.binary import Binary
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_server.auth.client_login import LOGINS, exposed_password
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.maintenance.backups import Backup
from psdb_shardsvr.member import Member
from psdb_store import own_indexes
from psdb_store.files import manifest as manifests
from psdb_store.files import secured_mark, snapshot
from psdb_store.records.collection import Collection
from psdb_world.hybrid_clock import timestamp_to_int


async def begin(request: Request[Member]) -> Reply:
    """Pin the files. A member that heals takes no log, and so needs a new checkpoint."""
    member = request.node
    engine = member.engine
    has_password = await _has_password(member)
    if has_password and not (member.enforces_auth or request.is_from_server):  # a router decides
        raise exposed_password()
    if request.target != snapshot.WITH_LOG:
        await engine.checkpoint()
    pinned = await snapshot.pin(engine)
    backup = Backup(pinned, engine.journal, engine.commit_index)
    line = pinned.line
    if engine.has_own_indexes:
        manifest = own_indexes.carrying(pinned.manifest, engine.member.marks)
        line = manifests.line_of(manifest).rstrip(b"\n")
    files: list[Document] = [
        {"path": file["path"], "bytes": Int64(file["bytes"])} for file in pinned.files
    ]
    return {
        "backup": member.backups.add(backup, member.world.clock.monotonic(), member.world.random),
        "manifest": Binary(line),
        "files": files,
        "secured": member.enforces_auth or secured_mark.exists(member.world.disk, engine.dbpath),
        "hasPassword": has_password,
        "logEnd": Int64(engine.commit_index),
        "committedAt": Timestamp(*divmod(engine.versions.committed_at, 1 << 32)),
        "committedWall": _committed_wall(member),
        "entryFormat": engine.raft_log.log_format(),
    }


def _committed_wall(member: Member) -> Int64:
    """Return the wall time of the last committed entry, or the present if that is not retained."""
    return Int64(member.engine.versions.committed_wall or member.world.clock.now_ms())


async def _has_password(member: Member) -> bool:
    """Return whether a backup could contain the password of an external shard.

    A removed login remains in the log and in the data file, so an open server first erases it.
    """
    engine = member.engine
    if (logins := engine.collection("config", LOGINS)) is None:
        return False
    if not member.enforces_auth:
        await engine.checkpoint()
        if _has_old_versions(logins):
            await engine.compact(logins)
    current = (record.document()["login"] for record in logins.scan(None, logins.count))
    return _has_old_versions(logins) or any("pwd" in login for login in current)


def _has_old_versions(collection: Collection) -> bool:
    return collection.data is not None and collection.data.garbage_bytes > 0


async def cut(request: Request[Member]) -> Reply:
    """End a backup's log with the last entry that is not later than a cluster time."""
    member, time = request.node, request.args["time"]
    backup = member.backups.use(request.target, member.world.clock.monotonic())
    engine, replica_set = member.engine, member.replica_set
    engine.clock.observe(time)
    if replica_set is not None and replica_set.config and len(replica_set.config.members) > 1:
        # Another member could lead, now or later, and log an earlier time. A committed entry rules
        # that out. A server without peers needs none, because it loses its pins when it restarts.
        engine.writer.check_writable()
        await engine.committed(engine.writer.append_noop())
    elif engine.writer.failure is None:
        await engine.committed(engine.log_end)
    unpin = engine.log_reader.pin(engine.journal.first_index - 1)
    try:
        backup.log_end = await engine.log_reader.index_before(timestamp_to_int(time) + 1)
    finally:
        unpin()
    return {
        "logEnd": Int64(backup.log_end),
        "committedWall": _committed_wall(member),
        "entryFormat": engine.raft_log.log_format(),
    }


async def read(request: Request[Member]) -> Reply:
    """Return a piece of a file or of the log. An empty piece marks the end."""
    member = request.node
    backup = member.backups.use(request.target, member.world.clock.monotonic())
    return {"data": Binary(await backup.read(request.args["file"], request.args["offset"]))}


async def end(request: Request[Member]) -> Reply:
    """Unpin the backup's files."""
    request.node.backups.end(request.target)
    return {}


COMMANDS = (
    bind("_psdbBackupBegin", begin),
    bind("_psdbBackupCut", cut),
    bind("_psdbBackupEnd", end),
    bind("_psdbBackupRead", read),
)
