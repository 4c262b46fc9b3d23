"""Removal of the fail points, `fsync` locks and open transactions that clients have left."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from psdb.testserver.faults import FaultInjector
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.failpoints.registry import NAMES


async def unblock(injector: FaultInjector) -> None:
    """Remove them all, on every server that can respond."""
    run = injector.deployment.command

    async def clear(address: str) -> None:
        for name in NAMES:
            with suppress(MongoError):  # test commands are disabled
                await run(address, {"configureFailPoint": name, "mode": "off"})
        if injector.deployment.processes[address].role != "router":
            with suppress(MongoError):  # the server is not locked
                while (await run(address, {"fsyncUnlock": 1}))["lockCount"]:
                    pass
            await _abort_transactions(injector, address, {})

    await asyncio.gather(*map(clear, injector.responsive()))


async def undo(injector: FaultInjector, address: str, command: Document) -> None:
    """Run a command that removes one of them, unless the server cannot respond."""
    if "killSessions" in command and address in injector.deployment.processes:
        # The command would concern only the sessions of this connection's user.
        session = {"lsid.id": command["killSessions"][0]["id"]}
        for member in injector.responsive():
            if injector.deployment.processes[member].role != "router":
                await _abort_transactions(injector, member, session)
    elif address in injector.responsive():
        await injector.deployment.command(address, command)


async def _abort_transactions(injector: FaultInjector, address: str, query: Document) -> None:
    """Other sessions are spared, because an application's change streams must survive."""
    run = injector.deployment.command
    pipeline = [
        {"$currentOp": {"allUsers": True, "idleSessions": True}},
        {"$match": {"transaction": {"$exists": True}, **query}},
        {"$group": {"_id": None, "patterns": {"$push": {"lsid": "$lsid"}}}},
    ]
    command = {"aggregate": 1, "pipeline": pipeline, "cursor": {}}
    with suppress(MongoError):  # only a primary has transactions
        for row in (await run(address, command))["cursor"]["firstBatch"]:
            await run(address, {"killAllSessionsByPattern": row["patterns"]})
