"""Critical sections, which block requests on a collection or database during a change.

A section is "closed" while it blocks reads and writes, which only the commit of a change needs. A
drop or a `movePrimary` can take long, so its section begins as a *write barrier*, which admits
reads. Versioned requests wait before they start. The holder waits for multi-document writes that
were already running (`wait_for_writers`).

These objects exist on the primary. A secondary observes a section through its holder's document in
the log (`ShardingState.has_logged_section`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.scheduler import awaited

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request
    from psdb_store.transactions.prepared import PreparedTransactions


class Use(Enum):
    """What a request does with one of its collections."""

    READ = auto()
    WRITE = auto()
    TRANSACTION = auto()
    """A write in a transaction."""
    DDL = auto()


DROP: Final = "drop"
"""A barrier that holds back the writes which a drop would destroy.

It admits DDL on tracked collections. The config server orders that itself, under a lock for which
the drop may be waiting.
"""
MOVE: Final = "move"
"""The barrier of `movePrimary`. It admits writes to tracked collections, which do not move."""
_ADMITTED_IF_TRACKED: Final = {"": (), DROP: (Use.DDL,), MOVE: (Use.WRITE, Use.TRANSACTION)}
_TRANSACTION_SECONDS: Final = 0.5
"""How long a new transaction waits for the drop of its database, as on MongoDB."""


class Section:
    """An active critical section.

    Attributes:
        barrier: `DROP` or `MOVE` if the section began as a write barrier.
        admitted: The changes of tracked collections that its barrier admits.
        opened: Set when the section ends.
        busy: The number of steps that the section's holder is running on this shard.
    """

    __slots__ = ("_began", "admitted", "barrier", "busy", "opened")

    def __init__(self, barrier: str = "") -> None:
        self.barrier = barrier
        self.admitted = set[Use](_ADMITTED_IF_TRACKED[barrier])
        self.opened = asyncio.Event()
        self.busy = 0
        self._began = asyncio.get_running_loop().time()

    @property
    def seconds(self) -> float:
        """How long the section has lasted."""
        return asyncio.get_running_loop().time() - self._began


class Epoch:
    """A period in which a database has neither moved from this shard nor been dropped."""


class CriticalSections:
    """The critical sections of one member.

    Args:
        is_tracked: Finds whether a collection is sharded or moved.

    Attributes:
        closed: The closed sections, by namespace or database name.
        barriers: The namespace or database name of each write barrier. It may also have a closed
            section, such as that of a migration.
        multi_writes: The number of running multi-document writes, by namespace.
    """

    def __init__(self, is_tracked: Callable[[str], bool]) -> None:
        self.is_tracked = is_tracked
        self.closed: dict[str, Section] = {}
        self.barriers: dict[Section, str] = {}
        self.multi_writes: dict[str, int] = {}
        self._idle = asyncio.Event()
        self._epochs: WeakValueDictionary[str, Epoch] = WeakValueDictionary()

    def epoch_of(self, ns: str) -> Epoch:
        """Return a value that stays the same until a section of a collection's database ends."""
        return self._epochs.setdefault(ns.partition(".")[0], Epoch())

    def close(self, ns: str, section: Section | None = None) -> Section:
        """Block new requests on a namespace, with a new section or with its write barrier."""
        section = self.closed[ns] = section or Section()
        return section

    def raise_barrier(self, ns: str, barrier: str) -> Section:
        """Enter a critical section that admits reads."""
        self.barriers[section := Section(barrier)] = ns
        return section

    def barrier_for(self, ns: str, use: Use) -> Section | None:
        """Return the write barrier that holds back a use of a collection, if any."""
        for section, name in () if use is Use.READ else self.barriers.items():
            if _is_within(ns, name) and not (use in section.admitted and self.is_tracked(ns)):
                return section
        return None

    def open(self, ns: str, section: Section) -> None:
        """Leave a critical section. A later section on the same namespace is unaffected."""
        if self.closed.get(ns) is section:
            del self.closed[ns]
        self.barriers.pop(section, None)
        self._epochs.pop(ns, None)
        section.opened.set()

    def open_all(self) -> None:
        """Leave all critical sections on step-down. The next primary re-enters them."""
        for section in (*self.closed.values(), *self.barriers):
            section.opened.set()
        self.closed, self.barriers = {}, {}
        self._epochs.clear()

    async def wait(self, request: Request, ns: str, use: Use) -> None:
        """Wait until no section of a collection or its database holds back a use of it.

        A transaction raises LockTimeout (24) where waiting could deadlock. The holder of a closed
        section may wait for a write that waits for a transaction which has begun here, and a drop
        may wait for the same transaction on another shard.
        """
        db, generic = ns.partition(".")[0], request.generic
        while True:
            closed = self.closed.get(ns) or self.closed.get(db)
            if (section := closed or self.barrier_for(ns, use)) is None:
                return
            in_transaction = generic.autocommit is not None
            if closed and in_transaction and not generic.start_transaction:
                raise _lock_timeout(ns, "its ownership is changing")
            seconds = request.op.remaining_seconds()
            gives_up = in_transaction and section.barrier == DROP
            if gives_up:
                is_new = generic.start_transaction and not self.is_tracked(ns)
                seconds = _TRANSACTION_SECONDS if is_new else 0
            try:
                async with asyncio.timeout(seconds):
                    await section.opened.wait()
            except TimeoutError:
                request.op.check()
                if gives_up:
                    raise _lock_timeout(ns, "it is being dropped") from None

    def concerns(self, section: Section, name: str, ns: str) -> bool:
        """Return whether the section on `name` must see the end of the running work on `ns`.

        A barrier ignores tracked collections. A move leaves them in place, and a drop ends their
        writes itself.
        """
        return _is_within(ns, name) and not (section.barrier and self.is_tracked(ns))

    async def wait_for_writers(
        self, section: Section, ns: str, seconds: float, prepared: PreparedTransactions
    ) -> None:
        """Wait for the multi-document writes and prepared transactions on a namespace to end.

        Otherwise they could commit after the data has been handed over. Raises LockBusy (46) on
        timeout.
        """
        concerns = partial(self.concerns, section, ns)
        try:
            async with asyncio.timeout(seconds):
                for pending in prepared:
                    if any(map(concerns, pending.namespaces)):
                        await pending.ended.wait()
                while any(map(concerns, self.multi_writes)):
                    self._idle.clear()
                    await self._idle.wait()
        except TimeoutError:
            raise MongoError(
                Code.LOCK_BUSY, f"a multi-document write or transaction of {ns} does not end"
            ) from None

    def _is_blocked(self, ns: str) -> bool:
        names = (*self.closed, *self.barriers.values())
        return any(_is_within(ns, name) for name in names)

    @contextmanager
    def writing(self, *namespaces: str) -> Iterator[None]:
        """Register a write that cannot stop halfway, so that `wait_for_writers` waits for it."""
        for ns in namespaces:
            self.multi_writes[ns] = self.multi_writes.get(ns, 0) + 1
        try:
            with awaited(lambda: any(map(self._is_blocked, namespaces))):
                yield
        finally:
            for ns in namespaces:
                self.multi_writes[ns] -= 1
                if not self.multi_writes[ns]:
                    del self.multi_writes[ns]
                    self._idle.set()


def _is_within(ns: str, name: str) -> bool:
    """Return whether `name` is a namespace or its database."""
    return name in (ns, ns.partition(".")[0])


def _lock_timeout(ns: str, reason: str) -> MongoError:
    return MongoError(
        Code.LOCK_TIMEOUT, f"Unable to acquire IX lock on '{{Collection : {ns}}}': {reason}"
    )
