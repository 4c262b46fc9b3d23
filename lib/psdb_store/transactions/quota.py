"""The limit on the documents that the open transactions of a member stage in memory.

A transaction that exceeds it alone can never succeed. Those that exceed it together fail with a
transient error, except the largest, so that one of them finishes. Small transactions have a
reserve, because an idle large one would otherwise keep them out for its whole lifetime.
"""

from __future__ import annotations

from math import inf
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.memory_budget import MemoryBudget

_SMALL_SHARE: Final = 1 / 128
_RESERVE_SHARE: Final = 1 / 4
_MEMORY_PER_BYTE: Final = 2
"""A staged document is held as BSON, and as the JSON for its log entry."""


class StagingQuota:
    def __init__(self, budget: MemoryBudget) -> None:
        self.bytes_max = inf
        self._budget = budget
        self._total = self._reported = 0
        self._staged: dict[object, int] = {}

    @property
    def memory_bytes(self) -> int:
        """The memory for which the caches must shrink."""
        return _MEMORY_PER_BYTE * self._total

    def check(self, transaction: object) -> None:
        """Raise TransactionTooLargeForCache (388) or WriteConflict (112) if it may not grow."""
        if (excess := self._total - self.bytes_max) <= 0:
            return
        if (own := self._staged.get(transaction, 0)) > self.bytes_max:
            raise MongoError(
                Code.TRANSACTION_TOO_LARGE_FOR_CACHE,
                "transaction is too large and will not fit in the storage engine cache",
            )
        if own <= self.bytes_max * _SMALL_SHARE and excess <= self.bytes_max * _RESERVE_SHARE:
            return
        if own < max(self._staged.values()):
            raise MongoError(
                Code.WRITE_CONFLICT,
                "the open transactions together are too large for the cache; retry this one",
            )

    def add(self, transaction: object, size: int) -> None:
        self._staged[transaction] = self._staged.get(transaction, 0) + size
        self._total += size
        if abs(self._total - self._reported) > self._budget.step_bytes:
            self._reported = self._total
            self._budget.update()

    def release(self, transaction: object) -> None:
        self._total -= self._staged.pop(transaction, 0)
