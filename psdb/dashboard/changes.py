"""The outcome of a change that fails.

A failure means that nothing was changed, unless it is an `IncompleteChangeError`. `web` runs every
edit call within `reporting`, which converts the errors that leave the outcome open. A call that
takes several steps also records each one that it has completed.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from pymongo.errors import (
    BulkWriteError,
    ConnectionFailure,
    OperationFailure,
    PyMongoError,
    ServerSelectionTimeoutError,
    WriteConcernError,
)

from psdb.dashboard.errors import IncompleteChangeError, describe_failure
from psdb_base.errors import MongoError, is_interruption
from psdb_server.dispatch.error_labels import OUTAGE_CODES

UNKNOWN_OUTCOME: Final = "It is unknown whether the change was made."


def leaves_outcome_open(error: PyMongoError) -> bool:
    """Return whether a server may have applied a failed command, or may still apply it."""
    if isinstance(error, ServerSelectionTimeoutError):  # the command was not sent
        return False
    if isinstance(error, BulkWriteError):
        codes = [one["code"] for one in error.details["writeErrors"]]
        return bool(error.details["writeConcernErrors"]) or any(map(_cuts_short, codes))
    if isinstance(error, ConnectionFailure | WriteConcernError):
        return True
    return isinstance(error, OperationFailure) and _cuts_short(error.code or 0)


def _cuts_short(code: int) -> bool:
    """A router reports these for one shard, whatever the other shards have done."""
    return code in OUTAGE_CODES or is_interruption(MongoError(code, ""))


def incomplete(reason: str, *facts: str, **fields: str) -> IncompleteChangeError:
    """Return the error for a failure, followed by sentences on what was changed."""
    return IncompleteChangeError(" ".join([f"{reason.rstrip('.')}.", *facts]), **fields)


@contextmanager
def reporting() -> Iterator[list[str]]:
    """Yield a list for a sentence on each completed step, and report these if the block fails."""
    made: list[str] = []
    try:
        yield made
    except PyMongoError as error:
        if leaves_outcome_open(error):
            rest = "It is unknown whether the rest was done." if made else UNKNOWN_OUTCOME
        elif made:
            rest = "The rest was not done."
        else:
            raise
        raise incomplete(describe_failure(error), *made, rest) from None
