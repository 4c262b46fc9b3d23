"""The server side of `psdb backup`, which streams the files of one checkpoint in pieces.

Writes are not blocked. The checkpoint's files are pinned until the backup ends or has been idle for
ten minutes.
"""

from __future__ import annotations

from typing import Final

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.member import Member
from psdb_store.files import snapshot

PIECE_BYTES: Final = 8 * 1024 * 1024


async def begin(request: Request[Member]) -> Reply:
    """Write a checkpoint and pin its files."""
    member = request.node
    await member.engine.checkpoint()
    pinned = await snapshot.pin(member.engine)
    number = member.backups.add(pinned, member.world.clock.monotonic())
    files: list[Document] = [
        {"path": file["path"], "bytes": Int64(file["bytes"])} for file in pinned.files
    ]
    return {"backup": number, "manifest": Binary(pinned.line), "files": files}


async def read(request: Request[Member]) -> Reply:
    """Return a piece of a file. An empty piece marks the end of the file."""
    member = request.node
    pinned = member.backups.use(request.target, member.world.clock.monotonic())
    files, number, offset = pinned.files, request.args["file"], request.args["offset"]
    if number >= len(files) or offset > files[number]["bytes"]:
        raise MongoError(Code.BAD_VALUE, "the backup has no such piece")
    return {"data": Binary(await pinned.read(files[number], offset, PIECE_BYTES))}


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
