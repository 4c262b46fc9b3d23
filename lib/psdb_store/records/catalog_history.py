"""The collections that namespaces used to refer to, for read views that predate a drop or rename.

A dropped collection stays readable only if all its records are in memory, and within the size limit
of the MVCC history. Otherwise a read of it fails with SnapshotUnavailable (246).
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_store.records.mvcc import MvccStore

_TENURES_MAX: Final = 1000


class _Tenure(Struct):
    """The period in which a namespace referred to a collection, which is None if it was freed."""

    ns: str
    since: int
    until: int
    collection: Collection | None


def snapshot_unavailable(ns: str) -> MongoError:
    return MongoError(
        Code.SNAPSHOT_UNAVAILABLE,
        f"Unable to read from a snapshot due to pending collection catalog changes to "
        f"collection '{ns}'; please retry the operation.",
    )


class CatalogHistory:
    """The ended tenures of each namespace, for as long as a read view may need them."""

    def __init__(self, versions: MvccStore) -> None:
        self._versions = versions
        self._ended: deque[_Tenure] = deque()
        self._by_name: dict[str, deque[_Tenure]] = {}
        self._by_collection: dict[Collection, deque[_Tenure]] = {}
        self._kept_bytes = 0
        self._known_since = 0

    @property
    def now(self) -> int:
        """The cluster time of the catalog change that is being applied."""
        return self._versions.committed_at

    def name_removed(self, c: Collection) -> None:
        """Record that a collection is losing its name. Views have no history."""
        self.prune()
        if c.is_view:
            return
        if not (self._versions.view_count or self._versions.history_ms):
            self._known_since = self.now
            return
        tenure = _Tenure(c.ns, c.named_at, self.now, c)
        self._ended.append(tenure)
        self._by_name.setdefault(c.ns, deque()).append(tenure)
        self._by_collection.setdefault(c, deque()).append(tenure)

    def dropped(self, c: Collection) -> None:
        """Keep a dropped collection readable if possible, or else release it."""
        if c not in self._by_collection:
            return
        is_resident = c.data is None or not (c.pages or c.data.cached_file.evicted_count)
        if is_resident and self._kept_bytes + c.data_size_bytes <= self._versions.history_bytes:
            self._kept_bytes += c.data_size_bytes
            return
        for tenure in self._by_collection.pop(c):
            tenure.collection = None
        self._versions.release(c)

    def prune(self, now_ms: int = 0) -> None:
        """Forget the tenures that ended before any possible snapshot."""
        oldest, ended = self._versions.oldest_readable(now_ms), self._ended
        while ended and (ended[0].until <= oldest or len(ended) >= _TENURES_MAX):
            tenure = ended.popleft()
            self._known_since = max(self._known_since, tenure.until)
            _remove_oldest(self._by_name, tenure.ns)
            c = tenure.collection
            if c is not None and _remove_oldest(self._by_collection, c) and c.dropped:
                self._kept_bytes -= c.data_size_bytes

    def as_of(self, ns: str, latest: Collection | None, at: int) -> Collection | None:
        """Return the collection that a namespace referred to at a time, given the current one.

        Raises SnapshotUnavailable (246) if that is no longer known.
        """
        if latest is not None and (latest.named_at <= at or latest.is_view):
            return latest
        for tenure in self._by_name.get(ns, ()):
            if tenure.since <= at < tenure.until:
                if tenure.collection is None:
                    raise snapshot_unavailable(ns)
                return tenure.collection
        if at < self._known_since:
            raise snapshot_unavailable(ns)
        return None


def _remove_oldest[K](index: dict[K, deque[_Tenure]], key: K) -> bool:
    """Remove the first tenure under a key, and return whether it was the only one."""
    index[key].popleft()
    if index[key]:
        return False
    del index[key]
    return True
