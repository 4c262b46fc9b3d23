"""What one statement on a shard relies on, and which attempt at it counts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from psdb_base.errors import Code, MongoError
from psdb_base.shard_versions import Routed
from psdb_base.values import Document
from psdb_query.filters import Filter
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.shard_filter import ShardFilter

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState

_ATTEMPTS_MAX: Final = 10_000


class Attempts:
    """The latest attempts at statements without the shard key."""

    def __init__(self) -> None:
        self._latest: dict[str, Any] = {}

    def begin(self, attempt: Document) -> None:
        """Note the latest attempt at a statement; an earlier one has no effect any more.

        A router that looks for what a statement without the shard key is to hit begins one on
        all shards. What it saw was before any effect of an earlier attempt, or that effect itself:
        a message of the earlier one that is still on its way must not be carried out.
        """
        of = attempt["of"]
        self._latest.pop(of, None)
        self._latest[of] = attempt["id"]
        if len(self._latest) > _ATTEMPTS_MAX:
            del self._latest[next(iter(self._latest))]

    def check(self, attempt: Document) -> None:
        """Refuse an attempt that a later one has overtaken; the router knows it by its field."""
        if self._latest.get(attempt["of"], attempt["id"]) != attempt["id"]:
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                "another attempt at this statement has begun meanwhile",
                extra={"overtaken": True},
            )


class VersionCheck(Protocol):
    """The part of `ShardVersionCheck` that a statement repeats before each of its effects."""

    attempts: Attempts

    def holds(self, ns: str, db: str, routed: Routed) -> bool: ...

    def mismatch(self, ns: str, routed: Routed) -> MongoError | None: ...


class Scope:
    """What one statement relies on.

    Attributes:
        routed: The versions, None for a client that speaks to the shard directly.
        ownership: What the shard owned when the statement began, None where nothing is sharded.

    """

    __slots__ = ("_db", "_in_past", "_ns", "_state", "_versions", "ownership", "routed")

    def __init__(
        self,
        state: ShardingState,
        versions: VersionCheck,
        ns: str,
        routed: Routed | None,
        ownership: Ownership | None,
        *,
        in_past: bool = False,
    ) -> None:
        self._state = state
        self._versions = versions
        self._ns = ns
        self._db = ns.partition(".")[0]
        self.routed = routed
        self.ownership = ownership
        self._in_past = in_past

    @property
    def supplied(self) -> Document | None:
        """The document that an upsert inserts, where the router has made it."""
        return None if self.routed is None else self.routed.upserted

    def is_of(self, ns: str) -> bool:
        """Tell whether the statement's own collection has this name."""
        return self._ns == ns

    def check(self) -> None:
        """Raise when what the statement relies on does not hold (any more)."""
        routed = self.routed
        if routed is not None and routed.attempt is not None:
            self._versions.attempts.check(routed.attempt)
        if routed is not None and not self._versions.holds(self._ns, self._db, routed):
            problem = self._versions.mismatch(self._ns, routed)
            if problem is not None:
                raise problem

    def guarded(self, filter_: Filter, *, writes: bool = False, at_once: bool = False) -> Filter:
        """Return a filter that shows only what the shard owns.

        Args:
            filter_: The statement's own.
            writes: The statement is checked again before each of its effects.
            at_once: The whole statement is run before anything else happens.

        """
        own = self.ownership
        if own is None or self.routed is None:
            return filter_
        if at_once and self.shows_all:
            return filter_
        # A multi-document write keeps its section open: it needs no check, and must not stop.
        guard = ShardFilter(
            self._state,
            own,
            self.routed.ranges,
            self.check if writes else None,
            in_past=self._in_past,
        )
        return filter_.guarded(guard)

    @property
    def shows_all(self) -> bool:
        """Every document of the collection may be counted at this moment."""
        own = self.ownership
        return own is None or (
            self.routed is not None
            and self.routed.ranges is None
            and self._state.is_clean(own, in_past=self._in_past)
        )
