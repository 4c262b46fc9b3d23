"""What `serverStatus` tells of transactions."""

from __future__ import annotations

from dataclasses import dataclass

from bson.int64 import Int64

from psdb_base.values import Document


@dataclass(slots=True)
class TransactionMetrics:
    """Counts since the start.

    Attributes:
        started, committed, aborted: Transactions.
        running: Those of which a command is being run.
        prepared, prepared_committed, prepared_aborted: Those that were prepared, and their ends.

    """

    started: int = 0
    committed: int = 0
    aborted: int = 0
    running: int = 0
    prepared: int = 0
    prepared_committed: int = 0
    prepared_aborted: int = 0

    def ended(self, *, committed: bool, prepared: bool) -> None:
        """Count one that has ended."""
        if committed:
            self.committed += 1
            self.prepared_committed += prepared
        else:
            self.aborted += 1
            self.prepared_aborted += prepared

    def describe(self) -> Document:
        """Return the section `transactions`."""
        open_now = self.started - self.committed - self.aborted
        return {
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
