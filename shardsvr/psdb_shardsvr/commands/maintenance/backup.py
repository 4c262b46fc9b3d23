"""The server side of `psdb backup`, which streams the last checkpoint and the log after it.

Writes are not blocked, and nothing is written. The files are pinned until the backup ends or has
been idle for ten minutes.
"""

from __future__ import annotations

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.maintenance.backups import Backup
from psdb_shardsvr.member import Member
from psdb_store.files import snapshot


async def begin(request: Request[Member]) -> Reply:
    """Pin the files. A client of an earlier release takes no log, and needs a new checkpoint."""
    member = request.node
    engine = member.engine
    if request.target != snapshot.WITH_LOG:
        await engine.checkpoint()
    pinned = await snapshot.pin(engine)
    backup = Backup(pinned, engine.journal, engine.commit_index)
    files: list[Document] = [
        {"path": file["path"], "bytes": Int64(file["bytes"])} for file in pinned.files
    ]
    return {
        "backup": member.backups.add(backup, member.world.clock.monotonic()),
        "manifest": Binary(pinned.line),
        "files": files,
        "logEnd": Int64(engine.commit_index),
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
    Command("_psdbBackupBegin", begin, admin_only=True, help="Internal: begin a backup."),
    Command("_psdbBackupEnd", end, target="int", admin_only=True, help="Internal: end a backup."),
    Command(
        "_psdbBackupRead",
        read,
        (Field("file", "count", required=True), Field("offset", "count", required=True)),
        target="int",
        admin_only=True,
        help="Internal: read a piece of a backup.",
    ),
)
