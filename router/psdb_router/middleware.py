"""The router's middleware, which runs the statements of transactions."""

from __future__ import annotations

import asyncio
import re
from typing import Any, Final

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
from psdb_server.declarations.model import Kind
from psdb_server.dispatch.command import Command, RawReply, Request
from psdb_server.dispatch.error_labels import is_transient
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.replies import close_body
from psdb_server.sessions.transactions import ENDING, check_namespace
from psdb_wire.channel import error_of
from psdb_wire.frames import BODY_AT

_HAS_BULK_ERRORS: Final = re.compile(rb"\x10nErrors\0(?!\0{4})")
_IN_LATER_BATCH: Final = {"code": Code.OPERATION_FAILED, "errmsg": "an operation has failed"}


def is_statement(command: Command) -> bool:
    """Return whether a command in a transaction is a statement, not its commit or abort."""
    return command.name not in ENDING


def run_in_transaction(transactions: RoutedTransactions, pins: Pins, run: Run) -> Run:
    """Wrap a handler to run in its transaction.

    Every failed statement arrives here, whether the router or a shard has found its error, and
    aborts the transaction on all participants. No shard is assumed to have done so itself.
    """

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
        if (failure := _failure_in(request, reply)) is not None:
            # As on mongos, a statement that cannot be parsed has not entered the transaction.
            if not _is_malformed(request, failure):
                await _abort(transactions, transaction, failure)
            if is_transient(failure.code) and not code_of(reply):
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


def _failure_in(request: Request, reply: Any) -> MongoError | None:
    """Return the error or the first write error of a reply, if it has one."""
    if code_of(reply):
        return error_of(bson_codec.decode(reply[BODY_AT:]))
    if request.command.kind is not Kind.WRITE:
        return None
    if type(reply) is not dict:
        raw = close_body(reply.elements) if type(reply) is RawReply else reply[BODY_AT:]
        if b"\x04writeErrors\0" not in raw and not _HAS_BULK_ERRORS.search(raw):
            return None
        reply = bson_codec.decode(raw)
    rows = reply.get("writeErrors")
    if reply.get("nErrors"):
        rows = [row for row in reply["cursor"]["firstBatch"] if not row["ok"]] or [_IN_LATER_BATCH]
    return error_of({**rows[0], "ok": 0.0}) if rows else None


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
        failure = _failure_in(request, reply) if request.generic.start_transaction else None
        if failure is None or failure.code != Code.SNAPSHOT_TOO_OLD:
            return reply
        if not await transaction.restart():
            return reply
    return await run(request)
