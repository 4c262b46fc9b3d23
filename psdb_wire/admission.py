"""Admission control: one budget, in bytes, for the requests and replies that a server holds.

A large request needs a `Ticket` before the rest of it is read from the socket, and keeps the ticket
until it is answered. A reply holds one until the kernel has taken it. The uncommitted log counts
too: writes wait for it while they hold their tickets, so the pressure reaches the clients.
`psdb_store.engine.Engine.throttle` is that wait, and explains which memory is outside the budget.

Waiting cannot deadlock:

- A small request needs no ticket. That covers `hello`, `killOp`, a commit or abort, and everything
  that an unauthenticated client may send. Servers' internal commands need none at any size.
- A ticket is granted whenever any of the budget is free, so the largest request needs no more room
  than the smallest. Each `TicketKind` has its own first-in, first-out queue.
- One request of each kind may always run. Writes that wait for a transaction therefore cannot keep
  out its next statement. If the start of a waiting message does not show its kind, the rest is read
  ahead into a reserve, as far as that has room.
- A slow transfer is *parked*: its bytes move to the reserve, and it gives up its turn. Only when
  the reserve is full as well is a connection closed, and only one that has stopped altogether.
"""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Callable
from contextvars import copy_context
from typing import Final, NamedTuple, Protocol

from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import in_background
from psdb_wire.connection import Connection

SMALL_BYTES_MAX: Final = 64 * 1024
DEFAULT_BYTES: Final = 128 * 1024 * 1024
_COPIES: Final = 3
"""A running request is in memory as a message, as its documents, and in decoded form."""
_TICK_SECONDS: Final = 0.25
_SLOW_BYTES: Final = 256 * 1024
"""A transfer is slow if it needs more than a tick for this much."""
_STALLED_TICKS: Final = 40


class TicketKind(enum.Enum):
    """The queues, in the order in which they are served.

    EXPIRED: requests whose `maxTimeMS` has passed, which need a turn only to fail.
    REPLY: reads that wait because unsent replies fill the budget.
    """

    EXPIRED = "expired"
    TRANSACTION = "transactions"
    READ = "reads"
    WRITE = "writes"
    REPLY = "replies"


class Classification(NamedTuple):
    """The queue of a message.

    Attributes:
        seconds: Its `maxTimeMS`, if that applies to the wait.
        is_provisional: Only the whole, decompressed message shows the other two.
    """

    kind: TicketKind
    seconds: float | None = None
    is_provisional: bool = False


Classify = Callable[[Connection, bytes, int], Classification | None]
"""Classifies a message by its start and its size. Returns None for one that never waits."""


class Transfer(Protocol):
    """A message that is being received or sent."""

    def held_bytes(self) -> int: ...

    def moved_bytes(self) -> int: ...

    def abort(self) -> None: ...


class Ticket(Struct, eq=False):
    """A claim on the budget.

    Attributes:
        size: The bytes that count while it is granted.
        resume: Called when it is granted after a wait, or may read ahead.
        since, deadline: The times of the event loop at which it was requested, and expires.
        unclassified_bytes: The size of its message, while its kind is provisional.
        reads_ahead: The message may be read while it waits, in order to be classified.
        parked_bytes: The bytes that it has in the reserve.
        progress, slow_ticks: The bytes that its transfer had moved, and how many ticks ago.
    """

    kind: TicketKind
    size: int
    resume: Callable[[], None]
    since: float = 0.0
    deadline: float | None = None
    unclassified_bytes: int = 0
    reads_ahead: bool = False
    is_granted: bool = False
    parked_bytes: int = 0
    progress: int = 0
    slow_ticks: int = 0


def _by_size(_connection: Connection, _head: bytes, size: int) -> Classification | None:
    return Classification(TicketKind.WRITE) if size > SMALL_BYTES_MAX else None


class AdmissionControl:
    """The budget of one listening server.

    Args:
        bytes_max: The size of the budget, and also that of the reserve.
        backlog_bytes: Returns the memory of the uncommitted log entries.

    Attributes:
        unchecked_bytes: A message up to this size starts without being classified.
    """

    def __init__(
        self,
        bytes_max: int = DEFAULT_BYTES,
        classify: Classify = _by_size,
        backlog_bytes: Callable[[], int] = int,
    ) -> None:
        self.bytes_max = bytes_max
        self.classify = classify
        self.unchecked_bytes = SMALL_BYTES_MAX
        self._backlog_bytes = backlog_bytes
        self._granted = dict.fromkeys(TicketKind, 0)
        self._queues: dict[TicketKind, dict[Ticket, None]] = {kind: {} for kind in TicketKind}
        self._transfers: dict[Ticket, Transfer] = {}
        self._parked_bytes = self._total_queued = self._closed = 0
        self._queued_seconds = 0.0
        self._context = copy_context()  # callbacks must not inherit that of a request
        self._is_ticking = self._is_waking = False

    @property
    def is_congested(self) -> bool:
        """Whether unsent replies alone fill the budget."""
        return self._granted[TicketKind.REPLY] >= self.bytes_max

    def cost_of(self, message_bytes: int) -> int:
        """Return a request's share. One that waits for a long time must not keep all others out."""
        return min(_COPIES * message_bytes, self.bytes_max * 3 // 4)

    def request(self, ticket: Ticket) -> None:
        """Grant a ticket now if there is room, and otherwise queue it."""
        queue = self._queues[ticket.kind]
        if not queue and self._has_room(ticket.kind):
            self.grant(ticket)
        elif ticket not in queue:
            queue[ticket] = None
            self._total_queued += 1
            self._keep_ticking()

    def grant(self, ticket: Ticket) -> None:
        """Count a ticket, whether or not there is room."""
        self._park(ticket, 0)
        ticket.is_granted = True
        self._charge(ticket.kind, ticket.size)

    def release(self, ticket: Ticket) -> None:
        """Withdraw a ticket, in any state."""
        self._queues[ticket.kind].pop(ticket, None)
        self.unwatch(ticket)
        self._park(ticket, 0)
        if ticket.is_granted:
            ticket.is_granted = False
            self._charge(ticket.kind, -ticket.size)
        self._wake_soon()

    def reclassify(self, ticket: Ticket, found: Classification | None) -> None:
        """Replace the provisional kind of a waiting ticket. It must then be requested again."""
        ticket.unclassified_bytes, ticket.reads_ahead = 0, False
        if found is None or found.kind is not ticket.kind:
            del self._queues[ticket.kind][ticket]
        if found is None:
            self.grant(ticket)
        else:
            ticket.kind, ticket.deadline = (
                found.kind,
                found.seconds and ticket.since + found.seconds,
            )

    def watch(self, ticket: Ticket, transfer: Transfer) -> None:
        """Note that the client decides when a granted ticket's transfer ends."""
        if ticket not in self._transfers:
            self._transfers[ticket] = transfer
            ticket.progress, ticket.slow_ticks = transfer.moved_bytes(), 0
            self._keep_ticking()

    def unwatch(self, ticket: Ticket) -> None:
        self._transfers.pop(ticket, None)

    async def wait_for_replies(self) -> None:
        """Wait until there is room for another large reply."""
        granted = asyncio.Event()
        self.request(
            ticket := Ticket(TicketKind.REPLY, 0, granted.set, asyncio.get_running_loop().time())
        )
        try:
            if not ticket.is_granted:
                await granted.wait()
        finally:
            self.release(ticket)

    def _has_room(self, kind: TicketKind) -> bool:
        if kind is TicketKind.REPLY:
            return not self.is_congested
        return not self._granted[kind] or self._used_bytes() < self.bytes_max

    def _used_bytes(self) -> int:
        return sum(self._granted.values()) + self._backlog_bytes()

    def _charge(self, kind: TicketKind, size: int) -> None:
        self._granted[kind] += size
        self.unchecked_bytes = 0 if self.is_congested else SMALL_BYTES_MAX

    def _park(self, ticket: Ticket, size: int, *, reads_ahead: bool = False) -> None:
        """Set a ticket's share of the reserve."""
        self._parked_bytes += size - ticket.parked_bytes
        ticket.parked_bytes, ticket.reads_ahead = size, reads_ahead

    def _wake_soon(self) -> None:
        if not self._is_waking and any(self._queues.values()):
            self._is_waking = True
            in_background(self._wake, self._context.copy())

    def _wake(self) -> None:
        """Grant one ticket. The next waits for a turn of the event loop, and sees its effect."""
        self._is_waking = False
        for kind, queue in self._queues.items():
            if queue and self._has_room(kind):
                del queue[ticket := next(iter(queue))]
                self._queued_seconds += asyncio.get_running_loop().time() - ticket.since
                self.grant(ticket)
                ticket.resume()
                self._wake_soon()
                return

    def _keep_ticking(self) -> None:
        if not self._is_ticking and (self._transfers or any(self._queues.values())):
            self._is_ticking = True
            loop = asyncio.get_running_loop()
            loop.call_later(_TICK_SECONDS, self._tick, context=self._context.copy())

    def _tick(self) -> None:
        self._is_ticking, now = False, asyncio.get_running_loop().time()
        for ticket, transfer in list(self._transfers.items()):
            self._check_progress(ticket, transfer)
        for ticket in [one for queue in self._queues.values() for one in queue]:
            if ticket.deadline is not None and ticket.deadline <= now:
                del self._queues[ticket.kind][ticket]
                ticket.kind, ticket.deadline = TicketKind.EXPIRED, None
                self._queues[TicketKind.EXPIRED][ticket] = None
            elif ticket.unclassified_bytes and not ticket.reads_ahead:
                self._read_ahead(ticket)
        self._wake_soon()  # the backlog shrinks without notice
        self._keep_ticking()

    def _read_ahead(self, ticket: Ticket) -> None:
        """Let a message take up to half of the free reserve, so that smaller ones still fit."""
        if 2 * ticket.unclassified_bytes <= self.bytes_max - self._parked_bytes:
            self._park(ticket, ticket.unclassified_bytes, reads_ahead=True)
            in_background(ticket.resume, self._context.copy())

    def _check_progress(self, ticket: Ticket, transfer: Transfer) -> None:
        """Park or end a slow transfer. It is timed in ticks, which a server stall does not add."""
        if transfer.moved_bytes() - ticket.progress >= _SLOW_BYTES:
            ticket.progress, ticket.slow_ticks = transfer.moved_bytes(), 0
            return
        ticket.slow_ticks += 1
        if ticket.slow_ticks == 1 or not (self.is_congested or any(self._queues.values())):
            return
        if self._parked_bytes + (held := transfer.held_bytes()) <= self.bytes_max:
            self.release(ticket)
            self._park(ticket, held)
        elif ticket.slow_ticks >= _STALLED_TICKS:
            self.release(ticket)
            self._closed += 1
            transfer.abort()

    def statistics(self) -> Document:
        """Return the `admission` section of `serverStatus`."""
        replies = self._granted[TicketKind.REPLY]
        return {
            "budgetBytes": Int64(self.bytes_max),
            "requestBytes": Int64(sum(self._granted.values()) - replies),
            "replyBytes": Int64(replies),
            "uncommittedBytes": Int64(self._backlog_bytes()),
            "parkedBytes": Int64(self._parked_bytes),
            "queueLength": sum(map(len, self._queues.values())),
            "queued": {kind.value: len(queue) for kind, queue in self._queues.items()},
            "totalQueued": Int64(self._total_queued),
            "totalTimeQueuedMicros": Int64(self._queued_seconds * 1_000_000),
            "stalledConnectionsClosed": Int64(self._closed),
        }
