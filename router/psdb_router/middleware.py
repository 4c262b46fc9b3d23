"""The router's middleware, which runs the statements of transactions."""

from __future__ import annotations

import asyncio
from typing import Any

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.version_errors import is_unavailable
from psdb_router.passthrough import own_arguments
from psdb_router.pins import Pins
from psdb_router.transactions.sessions import (
    RoutedTransaction,
    RoutedTransactions,
    code_of,
    with_recovery_token,
)
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.error_labels import SNAPSHOT_CODES, is_transient
from psdb_server.dispatch.middleware import Run
from psdb_server.sessions.transactions import ENDING, check_namespace
from psdb_wire.channel import error_of
from psdb_wire.frames import BODY_AT


def is_statement(command: Command) -> bool:
    """Return whether a command in a transaction is a statement, not its commit or abort."""
    return command.name not in ENDING


def run_in_transaction(transactions: RoutedTransactions, pins: Pins, run: Run) -> Run:
    """Wrap a handler to run in its transaction; an error on the router aborts the transaction."""

    async def part(request: Request) -> Any:
        check_namespace(request.command, request.db, request.target)
        transaction = request.op.transaction = await transactions.enter(request)
        if request.connection.is_balanced:
            pins.pin_transaction(request.connection, transaction)
        try:
            reply = await _run_with_snapshot_retry(request, transaction, run)
        except MongoError as error:
            await _abort(transactions, transaction, error)
            raise
        except asyncio.CancelledError as canceled:
            cause = request.op.cause_of(canceled)
            transactions.interrupt(transaction, cause)
            raise cause from None
        if (failure := _failure_in(reply)) is not None:
            # A shard aborts its own part, but the other participants do not know that. A shard
            # can also reject a snapshot before the statement has entered the transaction.
            if len(transaction.participants) > 1 or failure.code in SNAPSHOT_CODES:
                await _abort(transactions, transaction, failure)
            elif not transaction.ended and not _is_malformed(request, failure):
                transaction.progress.aborted(failure)
            if is_transient(failure.code) and not code_of(reply):
                await _abort(transactions, transaction, failure)
                raise MongoError(failure.code, failure.message)  # only a command error has labels
        return with_recovery_token(reply, transaction)

    return part


def _is_malformed(request: Request, failure: MongoError) -> bool:
    """Return whether a shard rejected a statement's fields, which leaves its transaction open."""
    try:
        own_arguments(request)
    except MongoError as error:
        return error.code == failure.code
    return False


async def _abort(
    transactions: RoutedTransactions, transaction: RoutedTransaction, cause: MongoError
) -> None:
    if (
        cause.code == Code.SHARD_KEY_NOT_FOUND
        and is_unavailable(cause)
        and not transaction.participants
    ):
        return  # as in MongoDB 7.0, the next statement starts the transaction on a shard
    if not transaction.ended:  # otherwise a commit may have succeeded
        transaction.abort_cause = cause
        await transactions.abort(transaction)


def _failure_in(reply: Any) -> MongoError | None:
    """Return the error or the first write error of a reply, if it has one."""
    if code_of(reply):
        return error_of(bson_codec.decode(reply[BODY_AT:]))
    if type(reply) is bytes and b"\x04writeErrors\x00" in reply:
        reply = bson_codec.decode(reply[BODY_AT:])
    if type(reply) is dict and reply.get("writeErrors"):
        return error_of({**reply["writeErrors"][0], "ok": 0.0})
    return None


async def _run_with_snapshot_retry(
    request: Request, transaction: RoutedTransaction, run: Run
) -> Any:
    """Run a statement; retry the first one once if a shard has no history at the chosen time."""
    try:
        reply = await run(request)
    except MongoError as error:
        if error.code != Code.SNAPSHOT_TOO_OLD or not request.generic.start_transaction:
            raise
        if not await transaction.restart():
            raise
    else:
        failure = _failure_in(reply) if request.generic.start_transaction else None
        if failure is None or failure.code != Code.SNAPSHOT_TOO_OLD:
            return reply
        if not await transaction.restart():
            return reply
    return await run(request)
