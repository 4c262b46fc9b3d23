"""Waits for transactions: on write intents, on prepare conflicts and on the session checkout.

These waits cannot deadlock. A prepared transaction already holds everything that it needs, and its
coordinator decides without involving the waiters.
"""

from __future__ import annotations

import asyncio
from typing import Any

from psdb_base.identifiers.session_id import SessionId
from psdb_server.auth.grants import Access
from psdb_server.auth.targets import targets_of
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_store.engine import Engine
from psdb_store.transactions.write_intents import IntentConflictError


async def ended(op: Operation, conflict: IntentConflictError) -> None:
    """Wait for the holder of a write intent to end. The caller must then reread its records."""
    op.write_conflicts += 1
    await _wait(op, conflict.holder.ended)


async def decided(engine: Engine, request: Request, at: int) -> None:
    """Wait for the decisions on prepared transactions that a read at time `at` might see.

    A transaction prepared at or before that time may commit within the read's snapshot, and other
    shards may already show it.
    """
    prepared = engine.state.prepared
    if not len(prepared):
        return
    name = _concerned(engine, request)
    while (pending := prepared.undecided(name, at)) is not None:
        await _wait(request.op, pending.ended)


async def check_out_session(
    engine: Engine, checkout: SessionCheckout, request: Request, lsid: SessionId
) -> None:
    """Check out a session, first waiting for any other prepared transaction of that session.

    The session is checked in during that wait, because the decision needs it.
    """
    prepared, number = engine.state.prepared, request.generic.txn_number
    while True:
        with waiting():
            await checkout.take(lsid)
        pending = prepared.of_session(lsid) if len(prepared) else None
        if pending is None or pending.number == number:
            return
        checkout.release(lsid)
        await _wait(request.op, pending.ended)


async def _wait(op: Operation, event: asyncio.Event) -> None:
    op.waiting = True
    try:
        with waiting():
            await op.wait(event.wait())
    finally:
        op.waiting = False


def _concerned(engine: Engine, request: Request) -> str | None:
    """Return the namespace that a command reads, or None if it may read others."""
    target: Any = request.target
    if type(target) is not str:
        return None
    read = {(db, name) for db, name, access in targets_of(request) if access is Access.READ}
    if read - {(request.db, target)}:
        return None
    collection = engine.collection(request.db, target)
    if collection is not None and collection.is_view:
        return None
    return f"{request.db}.{target}"
