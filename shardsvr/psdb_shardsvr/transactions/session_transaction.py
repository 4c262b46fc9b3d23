"""The state of one session's latest transaction."""

from __future__ import annotations

import asyncio

from psdb_base.documents.values import Document
from psdb_base.identifiers.session_id import SessionId
from psdb_store.transactions.transaction import Transaction
from psdb_wire.connection import Connection


class SessionTransaction:
    """One transaction of one session.

    Attributes:
        lsid, number: The session id and the `txnNumber`.
        work: The storage transaction.
        read_concern: The read concern of its first command.
        connection: The most recently used connection, or None after the transaction ends.
        began: The monotonic start time, in seconds.
        active_seconds: The total running time of its commands.
        lifetime_seconds: Its time limit.
        running: One of its commands is running.
        is_routed: Its commands come from a router.
        execution: The `$execution` of its first command, if any.
        router: The id of the process that sent its first command, if known.
        timer: Aborts the transaction at its time limit.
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
        self.running = self.is_routed = False
        self.router = ""
        self.execution: bytes | None = None
        self.timer: asyncio.TimerHandle | None = None

    @property
    def is_open(self) -> bool:
        return self.work.is_open

    @property
    def is_committed(self) -> bool:
        prepared = self.work.prepared
        return self.work.is_committed or (prepared is not None and prepared.is_committed)
