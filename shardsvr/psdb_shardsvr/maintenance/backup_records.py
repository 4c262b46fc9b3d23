"""What a deployment knows of its continuous backups, so that it notices one that has stopped.

The primary of the replica set or of the config servers stores a document for each destination in
`config.psdbBackups`. A follower reports every few seconds. Most reports stay in memory, because
each stored one is a replicated write.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.diagnostics.findings import Finding, Kind
from psdb_shardsvr.catalog.settings import BACKUPS, Settings
from psdb_world.ports import Clock

_SAVE_MS: Final = 60_000
_RESERVED_LOGS: Final = 30
_WARNING_SECONDS: Final = 300


class BackupRecords:
    """A record has the `history`, `hasReached`, `external`, `limit` and `storedAt`.

    The deployment has stored no log from its `limit` on. A follower raises that in advance, and
    makes it exact when it stops.
    """

    def __init__(self, settings: Settings, clock: Clock) -> None:
        self._settings, self._clock = settings, clock
        self._reported: dict[str, Document] = {}

    def reached(self) -> list[Document]:
        """Return the rows of the destinations that have ever worked."""
        return [row for row in self.rows() if row["hasReached"]]

    def rows(self) -> list[Document]:
        rows = []
        for name, stored in self._settings.documents(BACKUPS).items():
            reported = self._reported.get(name, {})
            reported = reported if reported.get("history") == stored["history"] else {}
            stored_at = max(stored["storedAt"], reported.get("storedAt", 0))
            rows.append({
                "name": name,
                **{one: stored[one] for one in ("history", "hasReached", "external", "limit")},
                "lagSeconds": max(0, self._clock.now_ms() - stored_at) // 1000,
                "problem": reported.get("problem", ""),
            })  # fmt: skip
        return rows

    async def begin(self, name: str, history: str, replaced: str) -> None:
        """Record a new history, unless another follower has replaced the former one already."""
        stored = self._settings.get((BACKUPS, name))
        if stored.get("history", "") == replaced:
            stored_at = stored.get("storedAt", Int64(self._clock.now_ms()))
            record = {
                "history": history,
                "hasReached": False,
                "external": [],
                "limit": Int64(0),
                "storedAt": stored_at,
            }
            await self._settings.put((BACKUPS, name), record)

    async def forget(self, name: str) -> None:
        """Delete the record of a destination, or for "" all records."""
        for one in self._settings.documents(BACKUPS):
            if name in ("", one):
                await self._settings.put((BACKUPS, one), None)

    async def report(self, name: str, progress: Document, *, may_write: bool) -> None:
        stored = self._settings.get((BACKUPS, name))
        if not stored or stored["history"] != progress.get("history"):
            return
        stored_at = stored["storedAt"]
        if "lagMillis" in progress:
            stored_at = Int64(self._clock.now_ms() - progress["lagMillis"])
        self._reported[name] = {**progress, "storedAt": stored_at}
        limit: int = progress.get("limit") or stored["limit"]
        if progress.get("storing", -1) >= limit:
            limit = progress["storing"] + _RESERVED_LOGS
        record = stored | {
            "limit": Int64(limit),
            "hasReached": stored["hasReached"] or progress.get("hasReached", False),
            "external": progress.get("external", []),
        }
        if may_write and (record != stored or stored_at - stored["storedAt"] >= _SAVE_MS):
            await self._settings.put((BACKUPS, name), record | {"storedAt": stored_at})

    def findings(self, host: str) -> Iterator[Finding]:
        try:
            rows = self.reached()
        except MongoError:  # a damaged member must still report its other findings
            return
        if late := [row for row in rows if row["lagSeconds"] > _WARNING_SECONDS]:
            name, minutes = late[0]["name"], late[0]["lagSeconds"] // 60
            cause = f"the backup to {name} lacks the last {minutes} minutes"
            cause += f": {late[0]['problem']}" if late[0]["problem"] else ""
            remedy = (
                f"Restore that destination, and run psdb up with --backupTo {shlex.quote(name)}, "
                "or psdb backup --continuous. To end this backup, start with --backupTo none, or "
                f"run psdb backup {shlex.quote(name)} --forget"
            )
            yield Finding(Kind.STOPPED_BACKUP, host, cause, remedy)
        if external := sorted({name for row in rows for name in row["external"]}):
            cause = f"the continuous backup omits the external shards: {', '.join(external)}"
            remedy = "Back them up with their own tools, or move their databases and remove them"
            yield Finding(Kind.PARTIAL_BACKUP, host, cause, remedy)
