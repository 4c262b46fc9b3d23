"""Reading a running deployment's checkpoints and logs, which its servers pin for a backup."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Final, NamedTuple

from psdb.directory import backup_files
from psdb.directory.data_directory import DirectoryError
from psdb_base.documents.values import Document
from psdb_store.files import manifest as manifests
from psdb_store.files.durable import parse_metadata_line
from psdb_store.files.inventory import JOURNAL
from psdb_store.files.snapshot import WITH_LOG
from psdb_store.log.segments import first_segment, header_line
from psdb_world.hybrid_clock import timestamp_to_int

type RunCommand = Callable[[Document], Awaitable[Document]]
"""Runs a command on the database `admin` of the server or router that is backed up."""
type Pieces = AsyncIterator[tuple[str, bytes]]
"""The paths in a backup, each with the next bytes of that file."""
_RELEASE_SECONDS: Final = 5.0


class Pinned(NamedTuple):
    """The reply to `_psdbBackupBegin`, and the part of it for each member."""

    run: RunCommand
    reply: Document
    members: dict[str, Document]

    @classmethod
    async def begin(cls, run: RunCommand) -> Pinned:
        reply = await run({"_psdbBackupBegin": WITH_LOG})
        return cls(run, reply, reply.get("members", {backup_files.SINGLE: reply}))

    @property
    def size(self) -> int:
        return sum(file["bytes"] for member in self.members.values() for file in member["files"])

    @property
    def time(self) -> int:
        """Like `--until`, the first cluster time that the backup does not include."""
        return timestamp_to_int(self.reply.get("time") or self.reply["committedAt"]) + 1

    @property
    def wall(self) -> int:
        """A wall time in milliseconds that all its entries precede."""
        if not all("committedWall" in member for member in self.members.values()):
            raise DirectoryError("a server is too old for a continuous backup; upgrade it")
        return max(int(member["committedWall"]) for member in self.members.values()) + 1

    @property
    def is_secured(self) -> bool:
        return any(reply["secured"] for reply in (self.reply, *self.members.values()))

    @property
    def log_ends(self) -> dict[str, int]:
        return {name: int(member["logEnd"]) for name, member in self.members.items()}

    async def copy(self, write: Callable[[Pieces], Awaitable[None]], now_ms: int) -> None:
        """Pass the pieces of each member to `write`, and release the pins."""
        # All at once, because the pin of a member that waited for its turn would expire.
        tasks = [asyncio.ensure_future(self._copy(name, write, now_ms)) for name in self.members]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _copy(
        self, name: str, write: Callable[[Pieces], Awaitable[None]], now_ms: int
    ) -> None:
        try:
            await write(self._pieces(name, now_ms))
        finally:
            with suppress(Exception):  # the pin then expires
                await asyncio.wait_for(self._ask(name, "_psdbBackupEnd"), _RELEASE_SECONDS)

    def _ask(self, name: str, command: str, **fields: int) -> Awaitable[Document]:
        address = {"member": name} if "members" in self.reply else {}
        return self.run({command: self.members[name]["backup"], **fields, **address})

    async def _pieces(self, name: str, now_ms: int) -> Pieces:
        """The server verifies each data file while it reads it."""
        member = self.members[name]
        if not backup_files.is_member_name(name):
            raise DirectoryError(f"the name of the shard {name!r} cannot name a directory")
        if "secured" not in member:
            raise DirectoryError("the server is too old; use the psdb backup of its own version")
        for path in (file["path"] for file in member["files"]):
            if not manifests.is_data_path(path):
                raise DirectoryError(f"the server sent a path outside the backup: {path}")
        line = bytes(member["manifest"])
        manifest = parse_metadata_line(manifests.NAME, line, "manifest", manifests.FORMAT)
        segment = first_segment(manifests.position_of(manifest), now_ms, member["entryFormat"])
        yield f"{name}/{manifests.NAME}", line + b"\n"
        beginnings = [(file["path"], b"") for file in member["files"]]
        beginnings.append((f"{JOURNAL}/{segment.name}", header_line(segment)))
        for number, (path, beginning) in enumerate(beginnings):
            yield f"{name}/{path}", beginning
            offset = 0
            while block := (await self._ask(name, "_psdbBackupRead", file=number, offset=offset))[
                "data"
            ]:
                offset += len(block)
                yield f"{name}/{path}", bytes(block)
