"""The state of one session's latest transaction."""

from __future__ import annotations

import asyncio

from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_store.transactions.transaction import Transaction
from psdb_wire.connection import Connection


class SessionTransaction:
    """One transaction of one session.

    Attributes:
        lsid, number: Whose, and its `txnNumber`.
        work: What it does to the store.
        read_concern: That of its first command.
        connection: The one that was used last, None when it has ended.
        began: When it began, in monotonic seconds.
        active_seconds: For how long its commands have run.
        lifetime_seconds: How long it may last.
        running: A command of it is being run.
        timer: Ends it when it has lasted too long.

    """

    def __init__(
        self,
        work: Transaction,
        session: tuple[SessionId, int],
        read_concern: Document,
        began: float,
    ) -> None:
        self.lsid, self.number = session
        self.work = work
        self.read_concern = read_concern
        self.connection: Connection | None = None
        self.began = began
        self.active_seconds = 0.0
        self.lifetime_seconds = 0
        self.running = False
        self.timer: asyncio.TimerHandle | None = None

    @property
    def is_open(self) -> bool:
        """Whether it goes on."""
        return self.work.is_open

    @property
    def is_committed(self) -> bool:
        """Whether it has ended well."""
        prepared = self.work.prepared
        return self.work.is_committed or (prepared is not None and prepared.is_committed)
