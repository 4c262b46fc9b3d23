"""The `transactions` section of a router's `serverStatus`.

It counts the transactions of clients, and not those that the router starts to move a document. The
fast path counts nothing, because a single-process deployment reports its shard's counters instead.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError

_COMMIT_TYPES: Final = (
    "noShards",
    "singleShard",
    "singleWriteShard",
    "readOnly",
    "twoPhaseCommit",
    "recoverWithToken",
)


class Progress:
    """Counts the steps of one transaction, each once, however often a client repeats it."""

    __slots__ = ("_commit", "_metrics", "is_open")

    def __init__(self, metrics: TransactionMetrics) -> None:
        self._metrics = metrics
        self._commit: Counter[str] | None = None
        self.is_open = True
        metrics.started += 1

    def contacted(self) -> None:
        self._metrics.contacted += 1

    def committing(self, kind: str, participants: int) -> None:
        if self._commit is None:
            self._commit = self._metrics.commits[kind]
            self._commit["initiated"] += 1
            self._metrics.at_commit += participants

    def committed(self, seconds: float) -> None:
        if self.is_open and self._commit is not None:
            self.is_open = False
            self._commit["successful"] += 1
            self._commit["successfulDurationMicros"] += int(seconds * 1_000_000)

    def aborted(self, cause: MongoError | None) -> None:
        """Count an abort, which has no `cause` if the client asked for it."""
        if self.is_open:
            self.is_open = False
            self._metrics.aborts["abort" if cause is None else cause.code_name] += 1


class TransactionMetrics:
    """Transaction counts since startup. `contacted` and `at_commit` are sums of participants."""

    def __init__(self) -> None:
        self.started = self.contacted = self.at_commit = 0
        self.aborts: Counter[str] = Counter()
        self.commits: dict[str, Counter[str]] = {kind: Counter() for kind in _COMMIT_TYPES}

    def describe(self, open_now: int, active: int) -> Document:
        names = ("initiated", "successful", "successfulDurationMicros")
        return {
            "currentOpen": Int64(open_now),
            "currentActive": Int64(active),
            "currentInactive": Int64(open_now - active),
            "totalStarted": Int64(self.started),
            "totalCommitted": Int64(sum(row["successful"] for row in self.commits.values())),
            "totalAborted": Int64(self.aborts.total()),
            "abortCause": {cause: Int64(count) for cause, count in sorted(self.aborts.items())},
            "totalContactedParticipants": Int64(self.contacted),
            "totalParticipantsAtCommit": Int64(self.at_commit),
            "commitTypes": {
                kind: {name: Int64(row[name]) for name in names}
                for kind, row in self.commits.items()
            },
        }


UNCOUNTED: Final = Progress(TransactionMetrics())
"""The progress of the transactions that no `serverStatus` reports."""
UNCOUNTED.is_open = False
