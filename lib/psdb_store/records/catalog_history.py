"""The collections that namespaces used to refer to, for read views that predate a drop or rename.

A dropped collection stays readable only if all its records are in memory, and within the size limit
of the MVCC history. Otherwise a read of it fails with SnapshotUnavailable (246).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from psdb_base.errors import Code, MongoError
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_store.records.mvcc import MvccStore

_NAMESPACES_MAX: Final = 10_000


@dataclass(slots=True)
class _Tenure:
    """The period in which a namespace referred to a collection, which is None if it was freed."""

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
        self._ended: dict[str, list[_Tenure]] = {}
        """Ordered by the end of the last tenure."""
        self._kept_bytes = 0
        self._known_since = 0

    @property
    def now(self) -> int:
        """The cluster time of the catalog change that is being applied."""
        return self._versions.committed_at

    def name_removed(self, c: Collection) -> None:
        """Record that a collection is losing its name. Views have no history."""
        self.prune()
        versions = self._versions
        if c.is_view:
            return
        if not (versions.view_count or versions.history_ms):
            self._known_since = self.now
            return
        tenures = self._ended.pop(c.ns, [])
        self._ended[c.ns] = [*tenures, _Tenure(c.named_at, self.now, c)]

    def dropped(self, c: Collection) -> None:
        """Keep a dropped collection readable if possible, or else release it."""
        tenures = [t for row in self._ended.values() for t in row if t.collection is c]
        is_resident = c.data is None or not c.data.cached_file.evicted_count
        fits = self._kept_bytes + c.data_size_bytes <= self._versions.history_bytes
        if is_resident and fits:
            self._kept_bytes += c.data_size_bytes if tenures else 0
            return
        for tenure in tenures:
            tenure.collection = None

    def prune(self, now_ms: int = 0) -> None:
        """Forget the namespaces whose last tenure ended before any possible snapshot."""
        oldest, before = self._versions.oldest_readable(now_ms), len(self._ended)
        while self._ended:
            ns, tenures = next(iter(self._ended.items()))
            if tenures[-1].until > oldest and len(self._ended) < _NAMESPACES_MAX:
                break
            self._known_since = max(self._known_since, tenures[-1].until)
            del self._ended[ns]
        if len(self._ended) < before:
            kept = {t.collection for row in self._ended.values() for t in row}
            self._kept_bytes = sum(c.data_size_bytes for c in kept if c is not None and c.dropped)

    def as_of(self, ns: str, latest: Collection | None, at: int) -> Collection | None:
        """Return the collection that a namespace referred to at a time, given the current one.

        Raises SnapshotUnavailable (246) if that is no longer known.
        """
        if latest is not None and (latest.named_at <= at or latest.is_view):
            return latest
        for tenure in self._ended.get(ns, ()):
            if tenure.since <= at < tenure.until:
                if tenure.collection is None:
                    raise snapshot_unavailable(ns)
                return tenure.collection
        if at < self._known_since:
            raise snapshot_unavailable(ns)
        return None
