"""Arguments of `fsync`, shared by members, which checkpoint, and routers, which forward it."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_server.dispatch.command import Request

LOCK_TIMEOUT_MS: Final = 90_000
LOCKED_INFO: Final[Document] = {
    "info": "now locked against writes, use db.fsyncUnlock() to unlock",
    "seeAlso": "https://www.mongodb.com/docs/manual/reference/command/fsync/",
}


def lock_timeout_ms(request: Request) -> int:
    """Return how long `fsync` with `lock` waits for writes in progress."""
    timeout: int = request.args.get("fsyncLockAcquisitionTimeoutMillis", 0)
    return timeout if timeout > 0 else LOCK_TIMEOUT_MS
