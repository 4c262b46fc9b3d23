"""Which failures of a side pass, so that a sync waits and tries again."""

from __future__ import annotations

from typing import Final

from pymongo.errors import BulkWriteError, ConnectionFailure, OperationFailure, PyMongoError

_TRANSIENT: Final = frozenset(
    {
        6,
        7,
        89,
        133,
        9001,  # a server cannot be reached
        64,
        91,
        134,
        189,
        262,
        10107,
        11600,
        11602,
        13435,
        13436,  # the primary changes
        43,
        175,
        237,  # a cursor is lost
        63,
        150,
        13388,  # a route is stale
    }
)


def is_transient(error: PyMongoError) -> bool:
    """Tell whether a failure is one of a failover, a restart or the network."""
    if isinstance(error, BulkWriteError):
        failed = error.details["writeErrors"] + error.details["writeConcernErrors"]
        return any(one["code"] in _TRANSIENT for one in failed)
    if isinstance(error, OperationFailure):
        return error.code in _TRANSIENT
    return isinstance(error, ConnectionFailure)
