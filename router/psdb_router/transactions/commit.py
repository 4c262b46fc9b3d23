"""Commit steps that client transactions and internal transactions of the router share."""

from __future__ import annotations

import asyncio

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_router.transactions.sessions import RoutedTransaction, abort_participants
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.sessions.transactions import AS_READER


async def commit_internal(transaction: RoutedTransaction, concern: Document) -> Document:
    """Commit a transaction that the router started itself; return the shard's reply."""
    transaction.ended = True
    writers = transaction.writers
    await confirm_reads(transaction)
    if not writers:
        return {}
    command: Document = {"commitTransaction": 1}
    if len(writers) > 1:
        command = {
            "coordinateCommitTransaction": 1,
            "participants": transaction.commit_participants(),
        }
    return await writers[0].channel.command("admin", {**command, **transaction.fields(), **concern})


async def confirm_reads(transaction: RoutedTransaction) -> None:
    """Commit the read-only participants; abort the whole transaction if one of them fails."""
    readers = [
        participant
        for participant in transaction.participants.values()
        if participant.begun and not participant.writes
    ]
    if not readers:
        return
    commit: Document = {"commitTransaction": 1, **transaction.fields(), **AS_READER}
    try:
        await asyncio.gather(
            *(participant.channel.command("admin", commit) for participant in readers)
        )
    except MongoError as error:
        if error.code in RETRYABLE_CODES:
            raise  # the client may retry the commit
        transaction.abort_cause = error
        transaction.progress.aborted(error)
        await abort_participants(transaction)
        raise
    transaction.reads_confirmed = True
