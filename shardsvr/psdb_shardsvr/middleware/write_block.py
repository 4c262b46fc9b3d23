"""The user write block: once `setUserWriteBlockMode` has replied, no user's data changes.

A cutover reads the source's last events after that reply, so a later write would be lost.

1. The setting is stored, and `admit` applies it to new requests. Statements fail only when they
   would change a document, so that each has its own error, and a retry still gets its result.
2. `drain` applies it to the running requests. It waits for them, and for the transactions that have
   written, which may still commit.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_server.auth.grants import BYPASS_WRITE_BLOCK
from psdb_server.auth.targets import written_namespaces
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation, Operations
from psdb_shardsvr.catalog.settings import WRITE_BLOCK, Settings
from psdb_store.engine import Engine

_POLL_SECONDS: Final = 0.02


def admit(settings: Settings, request: Request) -> None:
    """Raise UserWritesBlocked (371) for a blocked request, or leave that to its handler."""
    op = request.op
    if not (settings.any_set and settings.get(WRITE_BLOCK)):
        op.writes_user_data = partial(_writes_user_data, request)
    elif not _bypasses(op):
        if request.command.checks_write_block:
            op.is_write_blocked = True
            return
        for db, _ in written_namespaces(request):
            op.is_write_blocked = True
            op.check_write_block(db)


async def drain(op: Operation, operations: Operations, engine: Engine) -> None:
    """Stop the statements that were admitted before the block, and wait for all earlier writes."""
    writers = [
        one
        for one in operations.running.values()
        if one.writes_user_data and not _bypasses(one) and one.writes_user_data()
    ]
    for one in writers:
        one.is_write_blocked = True
    # A wait for the write concern follows the last write, and may never end.
    while any(one.writes_user_data and not one.awaited_concern for one in writers):
        await asyncio.sleep(_POLL_SECONDS)
        op.check()
    for transaction in engine.transactions.with_writes():
        await op.wait(transaction.ended.wait())
    for prepared in list(engine.state.prepared):
        await op.wait(prepared.ended.wait())


def _bypasses(op: Operation) -> bool:
    return op.grants is not None and op.grants.includes(BYPASS_WRITE_BLOCK)


def _writes_user_data(request: Request) -> bool:
    return any(db not in INTERNAL_DATABASES for db, _ in written_namespaces(request))
