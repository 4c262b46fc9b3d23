"""`commitTransaction` and `abortTransaction` of a router.

A transaction that has written to one shard is committed there, in one step. Before that the shards
that it has only read from confirm that nothing of what they showed will be undone. One that has
written to several has a coordinator: the first of them, which sees to all others.
"""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.servers.messages import without_times
from psdb_router.transactions.commit import confirm_reads
from psdb_router.transactions.sessions import (
    RoutedTransaction,
    abort_participants,
    aborted,
    unknown,
)
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Request


def _find(request: Request[Router]) -> RoutedTransaction | None:
    """Return the transaction that is to be ended, None where this router has not served it."""
    if request.generic.autocommit is None:
        raise MongoError(
            Code.COMMAND_FAILED, f"{request.command.name} must be run within a transaction"
        )
    transaction = request.node.transactions.find(request)
    if transaction is not None and transaction.abort_cause is not None:
        raise aborted(transaction)
    return transaction


async def abort(request: Request[Router]) -> Any:
    """Abort a transaction on all its shards."""
    transaction = _find(request)
    if transaction is None:
        await _recover(request)
        raise MongoError(
            Code.TRANSACTION_COMMITTED,
            f"Transaction with {{ txnNumber: {request.generic.txn_number} }} has been committed.",
        )
    transaction.ended = True
    if len(transaction.participants) == 1:
        return await request.node.forwarder.forward(request, next(iter(transaction.participants)))
    await abort_participants(transaction)
    return {}


async def commit(request: Request[Router]) -> Any:
    """Commit a transaction; one that is committed already has the same answer again."""
    transaction = _find(request)
    if transaction is None:
        return await _recover(request)
    transaction.ended = True
    router, participants, writers = request.node, transaction.participants, transaction.writers
    if not participants:
        return {}
    if len(participants) == 1:
        return await router.forwarder.forward(request, next(iter(participants)))
    if not transaction.reads_confirmed:
        await confirm_reads(transaction)
    if not writers:
        return {}
    if len(writers) == 1:
        return await router.forwarder.forward(request, writers[0].channel)
    return await _coordinate(request, writers[0].shard, transaction.commit_participants())


async def _coordinate(
    request: Request[Router], shard: str, participants: list[Document]
) -> Document:
    """Have a shard see to the commit on all; without participants it tells how it has ended."""
    channel = await request.node.routing.shard(shard)
    passthrough = Passthrough.of(request)
    reply = await passthrough.run(
        channel,
        "admin",
        {
            "coordinateCommitTransaction": 1,
            "participants": participants,
            **passthrough.for_internal("autocommit", "writeConcern"),
        },
    )
    return without_times(reply)


async def _recover(request: Request[Router]) -> Any:
    """Tell how a transaction has ended that another router has served.

    That one's commit may still be on its way. Who hears "aborted" begins anew, so the shard that
    is asked ends the transaction for good before it says that, and refuses the commit then.
    """
    shard = request.args.get("recoveryToken", {}).get("recoveryShardId")
    if type(shard) is not str:
        raise unknown(request)
    return await _coordinate(request, shard, [])


COMMANDS = (
    Command(
        "abortTransaction",
        abort,
        (Field("recoveryToken", "object"),),
        admin_only=True,
        write_concern=True,
        api_v1=True,
        help="Abort a transaction.",
    ),
    Command(
        "commitTransaction",
        commit,
        (Field("recoveryToken", "object"),),
        admin_only=True,
        write_concern=True,
        api_v1=True,
        help="Commit a transaction.",
    ),
)
