"""A budget of bytes of which no single flow of requests can take all.

The cause of a wait is unknown until a request runs, but requests that resemble each other tend to
wait for the same lock, transaction or shard. They form a `Flow`, which has a first-in, first-out
queue of its own. Three rules decide whether the first ticket of a flow is granted:

1. Afterward, the flow holds at most three times what stays free. This is the dynamic threshold of
   shared-memory switches: one blocked flow leaves a quarter of the budget, the next a quarter of
   that, and smaller requests still fit.
2. A flow that holds nothing may take the *overdraft* of its kind and size class instead, which is
   room for one ticket beyond the budget. The oldest ticket gets it, so the largest request cannot
   starve, and writes that wait for a transaction cannot keep out its next statement.
3. One cause can block many flows, as a silent shard does for all its databases, and those then take
   the budget and the overdraft. Each *domain* of a flow (its shard, for example) therefore has a
   further overdraft, for a ticket that differs in that domain from all current borrowers. It is
   limited to a quarter of the budget.
"""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from msgspec import Struct

_HELD_PER_FREE: Final = 3
_GENERAL: Final = -1
"""The overdraft of rule 2. The others are identified by the position of their domain."""


class Flow(NamedTuple):
    """Requests of one kind, for one target, whose sizes lie between the same powers of four.

    Attributes:
        command: Inserts, for example, need not wait for the documents that updates wait for.
        domains: What it has in common with other flows, and may thus wait for together with them.
    """

    kind: str
    size_class: int
    target: str
    command: str
    domains: tuple[str, ...]

    @classmethod
    def of(
        cls,
        kind: str,
        size: int,
        target: str = "",
        command: str = "",
        domains: tuple[str, ...] = (),
    ) -> Flow:
        return cls(kind, (size.bit_length() + 1) // 2, target, command, domains)


class Ticket(Struct, eq=False):
    """A claim on a budget.

    Attributes:
        since: The time of the event loop at which it was requested.
        granted: Resolved when the bytes count as held.
    """

    budget: Budget
    flow: Flow
    size: int
    since: float
    granted: asyncio.Future[None]

    @property
    def delays_others(self) -> bool:
        return bool(self.budget.queues)

    def release(self) -> None:
        """Withdraw the claim, in any state."""
        self.budget.release(self)


class Budget:
    """Grants tickets by the rules of this module.

    Attributes:
        held: The bytes that each flow holds, including an overdraft.
        queues: The waiting tickets of each flow that has any, oldest first.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held: dict[Flow, int] = {}
        self.queues: dict[Flow, dict[Ticket, None]] = {}
        self._holders: dict[Ticket, None] = {}
        self._overdrafts: dict[tuple[str, int], dict[Ticket, int]] = {}
        self._used_bytes = 0

    def request(self, flow: Flow, size: int) -> Ticket:
        """Return a granted or a queued ticket. Its size is capped to fit an unused budget."""
        loop = asyncio.get_running_loop()
        ticket = Ticket(
            self, flow, min(size, self.bytes_max // 2), loop.time(), loop.create_future()
        )
        if flow in self.queues or not self._try_grant(ticket):
            self.queues.setdefault(flow, {})[ticket] = None
        return ticket

    def release(self, ticket: Ticket) -> None:
        """Withdraw a ticket, and grant the waiting ones that then fit."""
        flow = ticket.flow
        if ticket in self._holders:
            del self._holders[ticket]
            if held := self.held.pop(flow) - ticket.size:
                self.held[flow] = held
            if self._overdrafts.get(flow[:2], {}).pop(ticket, None) is None:
                self._used_bytes -= ticket.size
        elif ticket in self.queues.get(flow, ()):
            self._dequeue(ticket)
        for queue in sorted(self.queues.values(), key=lambda queue: next(iter(queue)).since):
            while queue and self._try_grant(first := next(iter(queue))):
                self._dequeue(first)

    def _dequeue(self, ticket: Ticket) -> None:
        del self.queues[ticket.flow][ticket]
        if not self.queues[ticket.flow]:
            del self.queues[ticket.flow]

    def _try_grant(self, ticket: Ticket) -> bool:
        flow, size = ticket.flow, ticket.size
        held = self.held.get(flow, 0)
        if held + size <= _HELD_PER_FREE * (self.bytes_max - self._used_bytes - size):
            self._used_bytes += size
        elif held or not self._try_borrow(ticket):
            return False
        self.held[flow], self._holders[ticket] = held + size, None
        if not ticket.granted.done():  # a canceled waiter is about to release it
            ticket.granted.set_result(None)
        return True

    def _try_borrow(self, ticket: Ticket) -> bool:
        borrowers = self._overdrafts.setdefault(ticket.flow[:2], {})
        allowed = [_GENERAL]
        if ticket.size <= self.bytes_max // 4:
            shared = {pair for other in borrowers for pair in enumerate(other.flow.domains)}
            allowed += [
                at for at, name in enumerate(ticket.flow.domains) if (at, name) not in shared
            ]
        for overdraft in allowed:
            if overdraft not in borrowers.values():
                borrowers[ticket] = overdraft
                return True
        return False
