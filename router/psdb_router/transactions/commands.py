"""`commitTransaction` and `abortTransaction` of a router.

A transaction that has written to one shard is committed there, in one step. Before that the shards
that it has only read from confirm that nothing of what they showed will be undone. One that has
written to several has a coordinator: the first of them, which sees to all others.
"""

from __future__ import annotations

import asyncio
from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_router.servers.passthrough import Passthrough
from psdb_router.servers.requests import router_of, without_times
from psdb_router.transactions.sessions import RoutedTransaction, abort_parts, aborted, unknown
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.error_labels import RETRYABLE_CODES


def _find(request: Request) -> RoutedTransaction | None:
    """Return the transaction that is to be ended, None where this router has not served it."""
    if request.generic.autocommit is None:
        raise MongoError(
            Code.COMMAND_FAILED, f"{request.command.name} must be run within a transaction"
        )
    transaction = router_of(request).transactions.find(request)
    if transaction is not None and transaction.refused is not None:
        raise aborted(transaction)
    return transaction


async def abort(request: Request) -> Any:
    """Abort a transaction on all its shards."""
    transaction = _find(request)
    if transaction is None:
        await _recover(request)
        raise MongoError(
            Code.TRANSACTION_COMMITTED,
            f"Transaction with {{ txnNumber: {request.generic.txn_number} }} has been committed.",
        )
    transaction.ended = True
    if len(transaction.parts) == 1:
        return await router_of(request).forward(request, next(iter(transaction.parts)))
    await abort_parts(transaction)
    return {}


async def commit(request: Request) -> Any:
    """Commit a transaction; one that is committed already has the same answer again."""
    transaction = _find(request)
    if transaction is None:
        return await _recover(request)
    transaction.ended = True
    router, parts, written = router_of(request), transaction.parts, transaction.written
    if not parts:
        return {}
    if len(parts) == 1:
        return await router.forward(request, next(iter(parts)))
    if not transaction.are_reads_confirmed:
        await _confirm_reads(transaction)
    if not written:
        return {}
    if len(written) == 1:
        return await router.forward(request, written[0].channel)
    return await _coordinate(request, written[0].shard, _participants(transaction))


def _participants(transaction: RoutedTransaction) -> list[Document]:
    host_of = transaction.router.routing.host_of
    return [{"shard": part.shard, "host": host_of(part.shard)} for part in transaction.written]


async def commit_own(transaction: RoutedTransaction, concern: Document) -> Document:
    """Commit a transaction that the router has begun by itself; return the shard's reply."""
    transaction.ended = True
    written = transaction.written
    await _confirm_reads(transaction)
    if not written:
        return {}
    command: Document = {"commitTransaction": 1}
    if len(written) > 1:
        command = {"coordinateCommitTransaction": 1, "participants": _participants(transaction)}
    return await written[0].channel.command("admin", {**command, **transaction.fields(), **concern})


async def _confirm_reads(transaction: RoutedTransaction) -> None:
    """End the parts that have only read; where one cannot confirm that, nothing is committed."""
    readers = [part for part in transaction.parts.values() if part.begun and not part.writes]
    if not readers:
        return
    commit: Document = {"commitTransaction": 1, **transaction.fields()}
    try:
        await asyncio.gather(*(part.channel.command("admin", commit) for part in readers))
    except MongoError as error:
        if error.code in RETRYABLE_CODES:
            raise  # it may be asked again
        transaction.refused = error
        await abort_parts(transaction)
        raise
    transaction.are_reads_confirmed = True


async def _coordinate(request: Request, shard: str, participants: list[Document]) -> Document:
    """Have a shard see to the commit on all; without participants it tells how it has ended."""
    channel = await router_of(request).routing.shard(shard)
    passthrough = Passthrough.of(request)
    reply = await passthrough.run(
        channel,
        "admin",
        {
            "coordinateCommitTransaction": 1,
            "participants": participants,
            **passthrough.internal("autocommit", "writeConcern"),
        },
    )
    return without_times(reply)


async def _recover(request: Request) -> Any:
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
