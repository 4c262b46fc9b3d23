"""Waits for transactions: on write intents and on the session checkout.

These waits cannot deadlock. A prepared transaction already holds everything that it needs, and its
coordinator decides without involving the waiters.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

from psdb_base.identifiers.session_id import SessionId
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_store.engine import Engine
from psdb_store.transactions.write_intents import IntentConflictError


async def ended(op: Operation, conflict: IntentConflictError) -> None:
    """Wait for the holder of a write intent to end. The caller must then reread its records."""
    op.write_conflicts += 1
    await wait_for(op, conflict.holder.ended)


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
        await wait_for(request.op, pending.ended)


async def wait_for(op: Operation, event: asyncio.Event) -> None:
    """Wait as for a lock, and count the time against `wtimeout`."""
    with waiting():
        await wait_as_for_lock(op, event.wait())


async def wait_as_for_lock(op: Operation, wait: Awaitable[object]) -> None:
    """Wait within the operation's time limit, and visibly to `currentOp`."""
    op.waiting = True
    try:
        await op.wait(wait)
    finally:
        op.waiting = False
