"""The budget for the memory that cursors hold between requests.

A request whose cursor does not fit finishes the query into temporary files before it replies. That
frees the state of every kind of stage. It needs no background task, runs with the request's own
privileges and snapshot, and delays no other client.

Requests take turns, so many of them would each hold a nearly full batch at the same time. Beyond a
total, a `getMore` returns what it has. A queue would make a small result wait behind all exports.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, Protocol

from psdb_base.limits import REPLY_BATCH_BYTES_MAX
from psdb_server.sessions.footprint import footprint
from psdb_server.sessions.spilled_results import ResultFiles, SpilledResults

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation
    from psdb_world.ports import Disk

_SMALL_BYTES: Final = 256 << 10
"""A smaller cursor is not charged: it would hold almost as much after a spill."""
_FEW_CURSORS: Final = 32
_BRIEF_SECONDS: Final = 0.02
"""A few brief requests cannot have built much, so they do not pay for an estimate."""
_SPILL_SECONDS: Final = 2.0
_CLOSING_BUDGETS: Final = 8
_FILLING_BYTES_MAX: Final = 2 * REPLY_BATCH_BYTES_MAX


class Cursor(Protocol):
    """The part of `cursors.Cursor` that the budget uses."""

    source: Any
    pending: list[bytes]
    spilled: SpilledResults | None
    txn_number: int | None
    returned: int
    next_estimate: int
    charged_bytes: int

    @property
    def is_change_stream(self) -> bool: ...

    @property
    def is_endless(self) -> bool: ...

    async def spill(self, op: Operation, files: ResultFiles, seconds: float) -> None: ...


class CursorMemory:
    """The charges of one server's cursors.

    Attributes:
        filling: The size of each large batch that a `getMore` is filling.
    """

    def __init__(self, disk: Disk, parameters: Mapping[str, Any]) -> None:
        self._files = ResultFiles(disk)
        self._parameters = parameters
        self._unestimated: set[Cursor] = set()
        self.used_bytes = 0
        self.filling: dict[Cursor, int] = {}

    @property
    def _budget_bytes(self) -> int:
        return int(self._parameters["idleCursorMemoryMB"]) << 20

    def may_fill(self, cursor: Cursor, size_bytes: int) -> bool:
        """Note the size of a cursor's unfinished batch, and return whether it may grow."""
        self.filling[cursor] = size_bytes
        return sum(self.filling.values()) <= _FILLING_BYTES_MAX

    async def settle(self, cursor: Cursor, op: Operation) -> None:
        """Charge a cursor that a request leaves open, and spill it if it exceeds the budget."""
        if cursor.returned < cursor.next_estimate or cursor.is_endless:
            return
        if op.elapsed_seconds() < _BRIEF_SECONDS and len(self._unestimated) < _FEW_CURSORS:
            self._unestimated.add(cursor)
            return
        cursor.next_estimate = 2 * cursor.returned + 1
        self.charge(cursor)
        # A transaction's cursor must see its later writes, and ends with it.
        may_spill = cursor.charged_bytes and cursor.spilled is None and cursor.txn_number is None
        # One fetch cannot be suspended, and may use up a time limit that the request has met.
        budgets = 1 if op.deadline is None else _CLOSING_BUDGETS
        if may_spill and self.used_bytes > budgets * self._budget_bytes and self._files.has_room():
            seconds = _SPILL_SECONDS + 2 * op.elapsed_seconds()
            if (left := op.remaining_seconds()) is not None:
                seconds = min(seconds, left / 4)
            await cursor.spill(op, self._files, seconds)
            self.charge(cursor)

    def charge(self, cursor: Cursor) -> None:
        """Replace a cursor's charge with a new estimate."""
        self.discharge(cursor)
        unwritten = cursor.spilled.unwritten if cursor.spilled else []
        if (size := footprint(cursor.source, cursor.pending, unwritten)) >= _SMALL_BYTES:
            cursor.charged_bytes = size
            self.used_bytes += size

    def discharge(self, cursor: Cursor) -> None:
        self._unestimated.discard(cursor)
        self.used_bytes -= cursor.charged_bytes
        cursor.charged_bytes = 0

    def must_close(self, cursor: Cursor) -> bool:
        """Return whether an idle cursor must go. Change streams go first: drivers resume them."""
        budgets = 1 if cursor.is_change_stream else _CLOSING_BUDGETS
        return bool(cursor.charged_bytes) and self.used_bytes > budgets * self._budget_bytes
