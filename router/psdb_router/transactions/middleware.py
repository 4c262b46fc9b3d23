"""A statement of a transaction on its way through a router."""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_router.pins import Pins
from psdb_router.servers.requests import router_of
from psdb_router.transactions.sessions import RoutedTransaction, code_of, with_token
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.sessions.transactions import ENDING


def is_statement(command: Command) -> bool:
    """Tell whether a command is part of a transaction, and does not end it."""
    return command.name not in ENDING


def as_part(run: Run) -> Run:
    """Run a command as a part of its transaction, which an error of the router's own ends too."""

    async def part(request: Request) -> Any:
        transactions = router_of(request).transactions
        transaction = request.op.transaction = await transactions.enter(request)
        if request.connection.is_balanced:
            Pins.of(transaction.router, request.connection).transaction = transaction
        try:
            reply = await _once_more_if_too_early(request, transaction, run)
        except MongoError as error:
            transaction.refused = error
            await transactions.abort(transaction)
            raise
        return with_token(reply, transaction)

    return part


async def _once_more_if_too_early(
    request: Request, transaction: RoutedTransaction, run: Run
) -> Any:
    """Run a statement; the first one again where a shard has kept nothing of the chosen time."""
    try:
        reply = await run(request)
    except MongoError as error:
        if error.code != Code.SNAPSHOT_TOO_OLD or not request.generic.start_transaction:
            raise
        if not await transaction.begin_anew():
            raise
    else:
        if code_of(reply) != Code.SNAPSHOT_TOO_OLD or not request.generic.start_transaction:
            return reply
        if not await transaction.begin_anew():
            return reply
    return await run(request)
