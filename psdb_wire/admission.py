"""Admission control: bounded memory for large messages, without one client delaying another.

A message costs memory in two ways, and each has one mechanism:

- While it runs, it holds a ticket of the `running` budget (`psdb_wire.budget`), which no flow of
  requests can fill. A write returns its ticket once it only waits for replication.
- While it arrives, waits for that ticket or is being sent, it lies in the spool
  (`psdb_wire.spool`), which overflows to disk. The `arriving` budget bounds the requests there;
  beyond it, they stay unread in their sockets.

A small request needs neither, so `hello`, `killOp`, a commit and a lookup never wait here. The same
holds for servers' internal commands of any size, on which the running requests may depend.
`psdb_wire.large_request` takes a request through these steps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final, NamedTuple

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.limits import MESSAGE_INTERNAL_BYTES_MAX
from psdb_wire.budget import Budget, Flow, Ticket
from psdb_wire.connection import Connection
from psdb_wire.pacer import Pacer
from psdb_wire.spool import Spool
from psdb_world.ports import Disk

SMALL_BYTES_MAX: Final = 64 * 1024
DEFAULT_BYTES: Final = 128 * 1024 * 1024
REPLIES: Final = "replies"
READS: Final = "reads"
WRITES: Final = "writes"
TRANSACTIONS: Final = "transactions"
_SPOOLED_BUDGETS: Final = 8
"""The requests in temporary files amount to at most this many times the budget."""


class Summary(NamedTuple):
    """What is known about a request that has not been decoded.

    Attributes:
        kind, target, domains: Those of its flow.
        command: The short fields of its command.
        is_complete: The rest of the message cannot change this summary.
    """

    kind: str
    target: str
    command: Document
    is_complete: bool = True
    domains: tuple[str, ...] = ()

    def flow(self, size: int) -> Flow:
        return Flow.of(self.kind, size, self.target, next(iter(self.command), ""), self.domains)


class RequestPolicy:
    """The part of admission control that depends on commands. This default knows none."""

    def summarize(self, _connection: Connection, _data: bytes, /) -> Summary | None:
        """Summarize a message or its start. Return None if it must never wait."""
        return Summary(WRITES, "", {})

    async def wait(
        self, _connection: Connection, _summary: Summary, ticket: Ticket, /
    ) -> bytes | None:
        """Wait for a ticket. If the request is interrupted first, return its error reply."""
        await ticket.granted
        return None


class AdmissionControl:
    """The budgets, the spool and the counters of one listening server.

    Args:
        bytes_max: The size of the `running` budget.
        backlog_bytes: Returns the memory of the uncommitted log entries, for the statistics.
    """

    def __init__(
        self,
        disk: Disk,
        bytes_max: int = DEFAULT_BYTES,
        policy: RequestPolicy | None = None,
        backlog_bytes: Callable[[], int] = int,
        spool_bytes: int = MESSAGE_INTERNAL_BYTES_MAX,
    ) -> None:
        self.policy = policy or RequestPolicy()
        self.spool = Spool(disk, spool_bytes, 2 * (spool_bytes + bytes_max))
        self.running, self.arriving = Budget(bytes_max), Budget(spool_bytes)
        self.pacer = Pacer()
        self.reply_bytes = self.total_queued = self.closed_connections = 0
        self.queued_seconds = 0.0
        self._backlog_bytes = backlog_bytes

    def request_space(self, flow: Flow, size: int) -> Ticket:
        """Return a ticket for a request's space in the spool."""
        in_files = min(_SPOOLED_BUDGETS * self.running.bytes_max, self.spool.file_bytes_max())
        self.arriving.bytes_max = self.spool.bytes_max + in_files
        return self.arriving.request(flow, size)

    def statistics(self) -> Document:
        """Return the `admission` section of `serverStatus`."""
        # Nothing waits as "expired" or "replies", but monitoring programs may read those fields.
        queued = Counter(dict.fromkeys(("expired", TRANSACTIONS, READS, WRITES, REPLIES), 0))
        for budget in (self.arriving, self.running):
            for flow, queue in budget.queues.items():
                queued[flow.kind] += len(queue)
        return {
            "budgetBytes": Int64(self.running.bytes_max),
            "requestBytes": Int64(sum(self.running.held.values())),
            "replyBytes": Int64(self.reply_bytes),
            "uncommittedBytes": Int64(self._backlog_bytes()),
            "parkedBytes": Int64(self.spool.memory_bytes),
            "temporaryFileBytes": Int64(self.spool.file_bytes),
            "queueLength": queued.total(),
            "queued": dict(queued),
            "totalQueued": Int64(self.total_queued),
            "totalTimeQueuedMicros": Int64(self.queued_seconds * 1_000_000),
            "stalledConnectionsClosed": Int64(self.closed_connections),
        }
