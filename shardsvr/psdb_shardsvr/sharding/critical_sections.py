"""Critical sections, which block reads and writes of a collection or database during a change.

A section is "closed" while it blocks requests. Versioned requests wait before they start. The
holder waits for multi-document writes that were already running (`wait_for_writers`).

These objects exist on the primary. A secondary observes a section through its holder's document in
the log (`ShardingState.has_logged_section`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from psdb_base.errors import Code, MongoError

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request
    from psdb_store.transactions.prepared import PreparedTransactions


class Section:
    """An active critical section.

    Attributes:
        opened: Set when the section ends.
        busy: The number of steps that the section's holder is running on this shard.
    """

    __slots__ = ("_began", "busy", "opened")

    def __init__(self) -> None:
        self.opened = asyncio.Event()
        self.busy = 0
        self._began = asyncio.get_running_loop().time()

    @property
    def seconds(self) -> float:
        """How long the section has lasted."""
        return asyncio.get_running_loop().time() - self._began


class CriticalSections:
    """The critical sections of one member.

    Attributes:
        closed: The active sections, by namespace or database name.
        multi_writes: The number of running multi-document writes, by namespace.
    """

    def __init__(self) -> None:
        self.closed: dict[str, Section] = {}
        self.multi_writes: dict[str, int] = {}
        self._idle = asyncio.Event()

    def close(self, ns: str) -> Section:
        """Enter a critical section, blocking new requests on the namespace."""
        section = self.closed[ns] = Section()
        return section

    def open(self, ns: str, section: Section) -> None:
        """Leave a critical section. A later section on the same namespace is unaffected."""
        if self.closed.get(ns) is section:
            del self.closed[ns]
        section.opened.set()

    def open_all(self) -> None:
        """Leave all critical sections on step-down. The next primary re-enters them."""
        for section in self.closed.values():
            section.opened.set()
        self.closed = {}

    async def wait(self, request: Request, ns: str) -> None:
        """Wait until neither the collection nor its database is in a critical section.

        A transaction that has begun raises LockTimeout (24) instead. Waiting could deadlock: the
        section's holder may wait for a write that waits for this transaction.
        """
        db = ns.partition(".")[0]
        while True:
            section = self.closed.get(ns) or self.closed.get(db)
            if section is None:
                return
            if request.generic.autocommit is not None and not request.generic.start_transaction:
                raise MongoError(
                    Code.LOCK_TIMEOUT,
                    f"Unable to acquire IX lock on '{{Collection : {ns}}}': "
                    "its ownership is changing",
                )
            try:
                async with asyncio.timeout(request.op.remaining_seconds()):
                    await section.opened.wait()
            except TimeoutError:
                request.op.check()

    async def wait_for_writers(
        self, ns: str, seconds: float, prepared: PreparedTransactions
    ) -> None:
        """Wait for the multi-document writes and prepared transactions on a namespace to end.

        Otherwise they could commit after the data has been handed over. Raises LockBusy (46) on
        timeout.
        """
        try:
            async with asyncio.timeout(seconds):
                await prepared.settled(ns)
                while any(ns in (name, name.partition(".")[0]) for name in list(self.multi_writes)):
                    self._idle.clear()
                    await self._idle.wait()
        except TimeoutError:
            raise MongoError(
                Code.LOCK_BUSY, f"a multi-document write or transaction of {ns} does not end"
            ) from None

    @contextmanager
    def writing(self, *namespaces: str) -> Iterator[None]:
        """Register a write that cannot stop halfway, so that `wait_for_writers` waits for it."""
        for ns in namespaces:
            self.multi_writes[ns] = self.multi_writes.get(ns, 0) + 1
        try:
            yield
        finally:
            for ns in namespaces:
                self.multi_writes[ns] -= 1
                if not self.multi_writes[ns]:
                    del self.multi_writes[ns]
                    self._idle.set()
