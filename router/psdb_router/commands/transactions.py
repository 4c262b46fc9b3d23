"""`commitTransaction` and `abortTransaction` on a router.

The read-only participants commit first, which confirms that their reads cannot be rolled back. A
transaction that wrote to one shard then commits there in one phase. One that wrote to several uses
two-phase commit, with the first of those shards as the coordinator.
"""

from __future__ import annotations

from collections.abc import Awaitable
from functools import partial
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.sharding.shard_versions import CONFIG_SHARD
from psdb_router.foreign.database import ForeignDatabase, outcome_unknown
from psdb_router.foreign.transactions import ForeignTransaction
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.transactions.commit import confirm_reads
from psdb_router.transactions.metrics import Progress
from psdb_router.transactions.sessions import (
    RoutedTransaction,
    abort_outcomes,
    aborted,
    already_committed,
    code_of,
    unknown,
)
from psdb_server.dispatch.command import Request, bind
from psdb_server.dispatch.error_labels import RETRYABLE_CODES, is_transient
from psdb_server.peers.messages import without_times


async def _find(request: Request[Router]) -> RoutedTransaction | None:
    """Return the transaction to end, or None if this router has not served it."""
    if request.generic.autocommit is None:
        raise MongoError(
            Code.COMMAND_FAILED, f"{request.command.name} must be run within a transaction"
        )
    transaction = request.node.transactions.find(request)
    if transaction is not None and transaction.abort_cause is not None:
        await request.node.transactions.abort(transaction)  # on shards that joined since
        raise aborted(transaction)
    return transaction


async def abort(request: Request[Router]) -> Any:
    """Abort a transaction on all its shards."""
    transaction = await _find(request)
    if transaction is None:
        await _recover(request)
    if transaction is None or transaction.committed:
        raise already_committed(request.generic.txn_number)
    if not transaction.ended:  # otherwise a commit may have succeeded
        transaction.progress.aborted(None)
    transaction.ended = True
    if len(transaction.participants) == 1:
        return await request.node.forwarder.forward(request, next(iter(transaction.participants)))
    if Code.NO_SUCH_TRANSACTION in await abort_outcomes(transaction):
        raise aborted(transaction)  # an error had already aborted it on a shard
    return {}


async def commit(request: Request[Router]) -> Any:
    """Commit a transaction; a repeated commit gets the same answer."""
    transaction = await _find(request)
    if transaction is None:
        if "recoveryToken" not in request.args:
            raise MongoError(
                50940, "Cannot recover the transaction decision without a recoveryToken"
            )
        progress = Progress(request.node.transactions.metrics)
        progress.committing("recoverWithToken", 0)
        return await _counted(request, progress, _recover(request))
    transaction.ended = True
    reply = await _counted(
        request, transaction.progress, _commit_participants(request, transaction)
    )
    if reply is not None and not code_of(reply):
        transaction.committed = True
    return reply


async def _counted(request: Request[Router], progress: Progress, commit: Awaitable[Any]) -> Any:
    """Count the outcome of a commit, unless it is unknown."""

    def failed(error: MongoError) -> None:
        if is_transient(error.code) and error.code not in RETRYABLE_CODES:
            progress.aborted(error)

    try:
        reply = await commit
    except MongoError as error:
        failed(error)
        raise
    if code := code_of(reply):
        failed(MongoError(code, "the commit failed"))
    else:
        progress.committed(request.op.elapsed_seconds())
    return reply


async def _commit_participants(request: Request[Router], transaction: RoutedTransaction) -> Any:
    router, participants, writers = request.node, transaction.participants, transaction.writers
    committing = partial(transaction.progress.committing, participants=len(participants))
    if not participants:
        committing("noShards")
        return {}
    if len(participants) == 1:
        committing("singleShard")
        return await router.forwarder.forward(request, next(iter(participants)))
    if writers and Former.READERS_PREPARE.applies(router.parameters.version):
        readers = [one for one in participants.values() if one.begun and not one.writes]
        if readers and writers[0].shard != CONFIG_SHARD:
            committing("twoPhaseCommit")
            return await _coordinate(
                request, writers[0].shard, transaction.commit_participants(*readers)
            )
    committing({0: "readOnly", 1: "singleWriteShard"}.get(len(writers), "twoPhaseCommit"))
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
    """Have a shard coordinate the commit; with no participants, it only reports the outcome."""
    routing = request.node.routing
    channel = routing.config.channel if shard == CONFIG_SHARD else await routing.shard(shard)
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
    """Determine the outcome of a transaction that another router served.

    That router's commit may still be in flight, and a client that hears "aborted" runs the
    transaction again. The recovery shard therefore makes the abort final before it reports it, and
    rejects a late commit.
    """
    token = request.args.get("recoveryToken", {})
    shard, versions = token.get("recoveryShardId"), token.get("databases")
    if type(shard) is not str:
        raise unknown(request)
    if type(versions) is dict and versions:
        return await _recover_on_engine(request, versions)
    return await _coordinate(request, shard, [])


async def _recover_on_engine(request: Request[Router], versions: Document) -> Document:
    """Recover a transaction on a foreign shard, given the version of each database that it used."""
    routing, databases = request.node.routing, []
    for db, version in versions.items():
        routing.forget(db)
        channel = (await routing.primary_target(db, create=False)).channel
        if not isinstance(channel, ForeignDatabase) or channel.version != version:
            raise outcome_unknown(db)
        databases.append(channel)
    session = {name: request.body[name] for name in ("lsid", "txnNumber", "autocommit")}
    transaction = ForeignTransaction(databases[0], session)
    for database in databases:
        transaction.add(database)
    return without_times(await transaction.recover())


COMMANDS = (bind("abortTransaction", abort), bind("commitTransaction", commit))
