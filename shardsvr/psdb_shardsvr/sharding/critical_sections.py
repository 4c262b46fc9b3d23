"""Critical sections: while one is closed, nothing of a collection (or database) is read or written.

Requests that carry versions wait before they begin. A write of many documents that has begun keeps
its collection's section from closing.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TypeVar

from psdb_base.errors import Code, MongoError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from psdb_server.dispatch.command import Request
    from psdb_store.transactions.prepared import PreparedTransactions

T = TypeVar("T")


class Section:
    """A closed critical section; `opened` is set when it ends.

    Attributes:
        opened: Set at its end.
        busy: How many steps of the change that closed it are under way here.

    """

    __slots__ = ("busy", "opened")

    def __init__(self) -> None:
        self.opened = asyncio.Event()
        self.busy = 0


class CriticalSections:
    """The sections of one member.

    Attributes:
        closed: Those that are closed, by namespace (or database name).
        multi_writes: Running multi-document writes by namespace.

    """

    def __init__(self) -> None:
        self.closed: dict[str, Section] = {}
        self.multi_writes: dict[str, int] = {}
        self._idle = asyncio.Event()

    def close(self, ns: str) -> Section:
        """Close a section; from now on nothing begins there."""
        section = self.closed[ns] = Section()
        return section

    def open(self, ns: str, section: Section) -> None:
        """Open a section; one that somebody else has closed since stays closed."""
        if self.closed.get(ns) is section:
            del self.closed[ns]
        section.opened.set()

    def open_all(self) -> None:
        """Open all: this member is no primary any more, and its successor closes them again."""
        for section in self.closed.values():
            section.opened.set()
        self.closed = {}

    async def wait(self, request: Request, ns: str) -> None:
        """Return when neither the collection's section is closed nor its database's."""
        db = ns.partition(".")[0]
        while True:
            section = self.closed.get(ns) or self.closed.get(db)
            if section is None:
                return
            try:
                async with asyncio.timeout(request.op.remaining_seconds()):
                    await section.opened.wait()
            except TimeoutError:
                request.op.check()

    async def writers_end(self, ns: str, seconds: float, prepared: PreparedTransactions) -> None:
        """Wait until nothing writes to a collection, or a database, any more.

        That is a multi-document write that is running, or a prepared transaction: it would be
        committed behind what is handed over.

        Raises:
            MongoError: 24 LockBusy when one does not end.

        """
        try:
            async with asyncio.timeout(seconds):
                await prepared.settled(ns)
                while any(ns in (one, one.partition(".")[0]) for one in list(self.multi_writes)):
                    self._idle.clear()
                    await self._idle.wait()
        except TimeoutError:
            raise MongoError(
                Code.LOCK_BUSY, f"a multi-document write or transaction of {ns} does not end"
            ) from None

    async def multi_write(self, ns: str, work: Callable[[], Awaitable[T]]) -> T:
        """Run a multi-document write; no section of its collection closes meanwhile."""
        self.multi_writes[ns] = self.multi_writes.get(ns, 0) + 1
        try:
            return await work()
        finally:
            self.multi_writes[ns] -= 1
            if not self.multi_writes[ns]:
                del self.multi_writes[ns]
                self._idle.set()
