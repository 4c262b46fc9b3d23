"""Transaction counters for `serverStatus`."""

from __future__ import annotations

from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_server.diagnostics.counters import Counters


class TransactionMetrics(Struct):
    """Transaction counts since startup.

    Attributes:
        running: The number of transactions that have a running command.
        micros: The total duration of the finished transactions.
        prepared, prepared_committed, prepared_aborted: Prepared transactions and their outcomes.
    """

    started: int = 0
    committed: int = 0
    aborted: int = 0
    running: int = 0
    micros: int = 0
    prepared: int = 0
    prepared_committed: int = 0
    prepared_aborted: int = 0

    def ended(self, seconds: float, *, committed: bool, prepared: bool) -> None:
        """Count a finished transaction."""
        self.micros += int(seconds * 1_000_000)
        if committed:
            self.committed += 1
            self.prepared_committed += prepared
        else:
            self.aborted += 1
            self.prepared_aborted += prepared

    def latencies(self) -> Document:
        """Return the row of transactions in `opLatencies`."""
        return {"latency": Int64(self.micros), "ops": Int64(self.committed + self.aborted)}

    def describe(self, counters: Counters) -> Document:
        """Return the `transactions` section."""
        open_now = self.started - self.committed - self.aborted
        return {
            "retriedCommandsCount": Int64(counters.retried_commands),
            "retriedStatementsCount": Int64(counters.retried_statements),
            "currentActive": Int64(self.running),
            "currentInactive": Int64(open_now - self.running),
            "currentOpen": Int64(open_now),
            "totalAborted": Int64(self.aborted),
            "totalCommitted": Int64(self.committed),
            "totalStarted": Int64(self.started),
            "totalPrepared": Int64(self.prepared),
            "totalPreparedThenCommitted": Int64(self.prepared_committed),
            "totalPreparedThenAborted": Int64(self.prepared_aborted),
            "currentPrepared": Int64(
                self.prepared - self.prepared_committed - self.prepared_aborted
            ),
        }
