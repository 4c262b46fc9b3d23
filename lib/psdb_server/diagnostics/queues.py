"""The reason for which a request waits for admission, for `currentOp` and the findings."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_wire.budget import Flow, Ticket

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation

_NAMED_MAX: Final = 10


class QueueReport:
    """Explains the waits among the operations of one node, at one moment."""

    def __init__(self, operations: Iterable[Operation], *, is_router: bool) -> None:
        self._operations = operations
        self._activity = "wait for a shard" if is_router else "are running, or wait for replication"

    @cached_property
    def _holders(self) -> dict[Flow, list[Operation]]:
        holders: dict[Flow, list[Operation]] = {}
        for op in self._operations:
            if op.connection is not None and op.connection.ticket and op.queued_with is None:
                holders.setdefault(op.connection.ticket.flow, []).append(op)
        return holders

    def explain(self, ticket: Ticket) -> Document:
        """Return the `reason` of a wait, and the ids of some operations that it is `behind`."""
        held = ticket.budget.held
        flow = (
            ticket.flow
            if ticket.flow in held
            else max(held, key=held.__getitem__, default=ticket.flow)
        )
        holders = self._holders.get(flow, [])
        activity = self._activity if holders else "are still arriving"
        if any(op.waiting for op in holders):
            activity = "wait for a transaction or a lock"
        requests = f"large {flow.kind}" + (f" on {flow.target}" if flow.target else "")
        return {
            "reason": f"{requests} have used their share of the memory, and {activity}",
            "behind": [op.opid for op in holders[:_NAMED_MAX]],
        }

    def fields(self, op: Operation) -> Document:
        """Return what the `currentOp` entry of a queued operation has in addition."""
        if op.queued_with is None:
            return {}
        return {"currentQueue": {"name": "ingress", **self.explain(op.queued_with)}}
