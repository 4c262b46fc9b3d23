"""Write admission: the one place that decides whether a write may start."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.storage import Storage


class WriteAdmission:
    """Admits writes on a primary whose engine accepts them and that `fsync` has not locked.

    A command waits for the fsync lock, in `FsyncLock.enter`. Writers that cannot wait (background
    work and the fast path) call `may_start` and write without an `await` in between.
    """

    def __init__(self, role: ReplicationRole, storage: Storage, fsync_lock: FsyncLock) -> None:
        self._role = role
        self._storage = storage
        self._fsync_lock = fsync_lock

    def may_start(self) -> bool:
        """Return whether a write may start right now."""
        return (
            self._role.is_primary
            and not self._fsync_lock.locks
            and self._storage.engine.writer.refusal is None
        )

    def check_primary(self) -> None:
        """Raise NotWritablePrimary (10107) unless this member accepts writes."""
        if not self._role.is_primary:
            raise MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary")
