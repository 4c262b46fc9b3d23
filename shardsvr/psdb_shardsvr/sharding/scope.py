"""The routing metadata under which a statement runs on a shard.

Chunk ownership can change during any `await`, so it is checked again before the statement's
effects.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import Ranges
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.filters import Filter
from psdb_shardsvr.sharding.critical_sections import Use
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.placement_history import gained_ranges
from psdb_shardsvr.sharding.shard_filter import ShardFilter

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation
    from psdb_shardsvr.sharding.state import ShardingState

_ATTEMPTS_MAX: Final = 10_000


class Attempts:
    """The latest attempt of each write statement that has no shard key."""

    def __init__(self) -> None:
        self._latest: dict[str, Document] = {}

    def begin(self, attempt: Document) -> None:
        """Register a new attempt of a statement, which invalidates the earlier ones.

        A router starts an attempt on all shards when it searches for the statement's target. The
        search either sees an earlier attempt's effect or precedes it. In the second case, a delayed
        message of the earlier attempt must not execute.

        A search can be delayed too. If each shard kept the attempt that arrived last, two could
        each keep one shard, and both write. Attempts therefore have an order, as ballots do in
        Paxos.
        """
        of = attempt["of"]
        latest = self._latest.get(of, attempt)
        if _rank(attempt) < _rank(latest):
            raise _overtaken(latest)
        self._latest.pop(of, None)
        self._latest[of] = attempt
        if len(self._latest) > _ATTEMPTS_MAX:
            del self._latest[next(iter(self._latest))]

    def check(self, attempt: Document) -> None:
        """Reject a superseded attempt."""
        if (latest := self._latest.get(attempt["of"], attempt))["id"] != attempt["id"]:
            raise _overtaken(latest)


def _rank(attempt: Document) -> tuple[int, bytes]:
    return attempt["round"], bytes(attempt["id"])


def _overtaken(latest: Document) -> MongoError:
    """Return the error of a superseded attempt, which the router recognizes by `overtaken`."""
    return MongoError(
        Code.CONFLICTING_OPERATION_IN_PROGRESS,
        "another attempt at this statement has begun meanwhile",
        extra={"overtaken": True, "round": latest.get("round", 0)},
    )


class VersionCheck(Protocol):
    """The part of `ShardVersionCheck` that a statement repeats before each of its effects."""

    attempts: Attempts

    def check(self, ns: str, routed: RoutingMetadata, use: Use) -> None: ...


class ShardScope:
    """The versions and ownership that one statement depends on.

    Attributes:
        routed: The router's metadata, or None for a client connected directly to the shard.
        ownership: The shard's ownership when the statement started, or None if unsharded.
    """

    __slots__ = ("_in_past", "_ns", "_op", "_state", "_use", "_versions", "ownership", "routed")

    def __init__(
        self,
        state: ShardingState,
        versions: VersionCheck,
        ns: str,
        routed: RoutingMetadata | None,
        ownership: Ownership | None,
        use: Use,
        *,
        in_past: bool = False,
        op: Operation | None = None,
    ) -> None:
        self._op = op
        self._use = use
        self._state = state
        self._versions = versions
        self._ns = ns
        self.routed = routed
        self.ownership = ownership
        self._in_past = in_past

    @property
    def supplied(self) -> Document | None:
        """The document that an upsert inserts, if the router supplied it."""
        return None if self.routed is None else self.routed.upserted

    def is_of(self, ns: str) -> bool:
        """Return whether `ns` is the statement's own collection."""
        return self._ns == ns

    def check(self) -> None:
        """Raise if the statement's versions are stale or its attempt is superseded."""
        routed = self.routed
        if routed is not None and routed.attempt is not None:
            self._versions.attempts.check(routed.attempt)
        if routed is not None:
            self._versions.check(self._ns, routed, self._use)

    def gained_ranges(self, snapshot: Any) -> Ranges | None:
        """Return the part of `ownership` that is newer than a snapshot, if any."""
        own = self.ownership
        return None if own is None else gained_ranges(self._state, own, snapshot)

    def _check_after_pause(self) -> None:
        """Repeat the admission check if compiling a large request has let a migration finish."""
        if self._op is not None and self._op.has_paused:
            self.check()

    def guarded(self, filter_: Filter, *, writes: bool = False) -> Filter:
        """Return the filter combined with a shard filter that hides orphans.

        Args:
            filter_: The statement's own filter.
            writes: Recheck the versions before each effect.
        """
        guard = self.shard_filter(writes=writes)
        return filter_ if guard is None else filter_.guarded(guard)

    def shard_filter(self, *, writes: bool = False) -> ShardFilter | None:
        """Return the filter that hides orphans, or None if the statement sees every document."""
        self._check_after_pause()
        own = self.ownership
        if own is None or self.routed is None:
            return None
        # A multi-document write needs no recheck, and must not stop: critical sections wait for it.
        return ShardFilter(
            self._state,
            own,
            self.routed.ranges,
            self.check if writes else None,
            in_past=self._in_past,
            were_owned=self.routed.is_past,
        )

    @property
    def is_current(self) -> bool:
        """Whether the shard's ownership is still that of the statement."""
        return self.ownership is None or self._state.ownership(self._ns) is self.ownership

    def orphan_filter(self) -> ShardFilter | None:
        """Like `shard_filter` for work that does not yield: None if there is nothing to hide."""
        own, routed = self.ownership, self.routed
        if own is None or routed is None:
            return None
        if routed.ranges is None and self._state.is_clean(own, in_past=self._in_past):
            return None
        return self.shard_filter()
