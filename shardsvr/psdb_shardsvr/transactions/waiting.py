"""Who waits for transactions: writes that meet one's claims, readers at a time, its own session.

Nobody waits for a transaction that waits for him: a prepared one has all that it needs, and its
coordinator decides without asking those who wait.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any, Final

from psdb_base.session_id import SessionId
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_store.engine import Engine
from psdb_store.transactions.write_intents import IntentConflictError

_FOREIGN: Final = frozenset(
    {"$facet", "$graphLookup", "$lookup", "$rankFusion", "$scoreFusion", "$unionWith"}
)
"""Stages that may read other collections."""


async def ended(op: Operation, claimed: IntentConflictError) -> None:
    """Return when the transaction has ended; what was found before has to be looked at again."""
    await _wait(op, claimed.holder.ended)


async def decided(engine: Engine, request: Request, at: int) -> None:
    """Wait until nothing is undecided that a read at a time may have to show.

    What is prepared at or before that time may be committed there, and other shards may show it.
    """
    prepared = engine.state.prepared
    if not len(prepared):
        return
    name = _concerned(engine, request)
    while (one := prepared.undecided(name, at)) is not None:
        await _wait(request.op, one.ended)


async def take_turn(
    engine: Engine, turns: SessionCheckout, request: Request, lsid: SessionId
) -> None:
    """Wait for a session's turn; what comes after a prepared transaction waits for that before.

    Not while it has the turn, which the decision needs.
    """
    prepared, number = engine.state.prepared, request.generic.txn_number
    while True:
        with waiting():
            await turns.take(lsid)
        one = prepared.of_session(lsid) if len(prepared) else None
        if one is None or one.number == number:
            return
        turns.release(lsid)
        await _wait(request.op, one.ended)


async def _wait(op: Operation, latch: Awaitable[None]) -> None:
    async def gate() -> None:
        await latch

    op.waiting = True
    try:
        with waiting():
            await op.wait(gate())
    finally:
        op.waiting = False


def _concerned(engine: Engine, request: Request) -> str | None:
    """Return the collection that a command reads, None where there may be others."""
    target: Any = request.target
    if type(target) is not str:
        return None
    pipeline = request.args.get("pipeline") or ()
    if any(type(stage) is dict and not _FOREIGN.isdisjoint(stage) for stage in pipeline):
        return None
    collection = engine.collection(request.db, target)
    if collection is not None and collection.is_view:
        return None
    return f"{request.db}.{target}"
