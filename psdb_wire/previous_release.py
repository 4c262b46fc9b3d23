"""What is sent, asked or answered only for version 0.9.0.

Delete all of it, with its callers, when `protocol.OLDEST_ACCEPTED` is raised. Then also:

- Refuse an incoming server that states no protocol (`psdb_server.commands.cluster_login`).
- Delete the test of the login in `_is_secured` of `psdb.recovery.backup`.

Version 0.9.0 also depends on `lineage` in heartbeats, `processId` in the handshake, `$grants`,
`$client.fragments`, `logEnd` in a backup, and on `_shardsvrTakeSessions` without sessions. Those
need no code here, because the current protocol has them too.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_wire import protocol

HELLO_FIELDS: Final[Document] = {"checksClusterId": True}
"""Without this, a server of a restored cluster refuses its peer."""
HEARTBEAT_FIELDS: Final[Document] = {"knowsOwnIndexes": True}
"""Without this, a member refuses to change its indexes as a standalone."""


def backup_fields(shards: list[Document]) -> Document:
    """Return what `psdb backup` requires in a router's reply: the external shards' engines."""
    return {"skipped": {row["_id"]: row["engine"]["name"] for row in shards if "engine" in row}}


def check(build_info: Document) -> None:
    """Raise IncompatibleServerVersion (188) if a server that states no protocol is too old.

    Version 0.9.0 greets exactly as its predecessor does, so only `buildInfo` distinguishes them.
    """
    version = build_info.get("psdb", {}).get("version")
    if version and _series(version) < _series(protocol.OLDEST_ACCEPTED.release):
        raise protocol.refusal(f"version {version}")


def _series(version: str) -> list[int]:
    return [int(part) for part in version.split(".")[:2]]
