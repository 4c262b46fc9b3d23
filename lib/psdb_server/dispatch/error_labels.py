"""Error labels, which indicate whether a driver may retry a write, transaction or change stream.

A driver retries a write only after a network error or an error with the `RetryableWriteError`
label. Both members and routers must add it (the drivers' "Retryable Writes" specification).
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.sessions.transactions import ENDING

RETRYABLE_WRITE_ERROR: Final = "RetryableWriteError"
RETRYABLE_CODES: Final = frozenset(
    {
        int(Code.EXCEEDED_TIME_LIMIT),
        int(Code.HOST_NOT_FOUND),
        int(Code.HOST_UNREACHABLE),
        int(Code.INTERRUPTED_AT_SHUTDOWN),
        int(Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE),
        int(Code.NETWORK_TIMEOUT),
        int(Code.NOT_PRIMARY_NO_SECONDARY_OK),
        int(Code.NOT_PRIMARY_OR_SECONDARY),
        int(Code.NOT_WRITABLE_PRIMARY),
        int(Code.PRIMARY_STEPPED_DOWN),
        int(Code.SHUTDOWN_IN_PROGRESS),
        int(Code.SOCKET_EXCEPTION),
    }
)
"""Errors after which the outcome of a write is unknown and a retry is safe and may succeed."""
OUTAGE_CODES: Final = RETRYABLE_CODES | {int(Code.FAILED_TO_SATISFY_READ_PREFERENCE)}
"""Errors which mean that the server could not be reached, or has lost its role."""
STATE_CHANGE_CODES: Final = frozenset(
    {
        int(Code.INTERRUPTED_AT_SHUTDOWN),
        int(Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE),
        int(Code.NOT_PRIMARY_NO_SECONDARY_OK),
        int(Code.NOT_PRIMARY_OR_SECONDARY),
        int(Code.NOT_WRITABLE_PRIMARY),
        int(Code.PRIMARY_STEPPED_DOWN),
        int(Code.SHUTDOWN_IN_PROGRESS),
    }
)
"""Errors that include `topologyVersion`, so that a driver can recognize a stale error."""
INJECTED_STATE_CHANGE_CODES: Final = STATE_CHANGE_CODES - {
    int(Code.INTERRUPTED_AT_SHUTDOWN),
    int(Code.SHUTDOWN_IN_PROGRESS),
}
"""The subset that includes `topologyVersion` when `failCommand` injected the error."""


TRANSIENT_TRANSACTION_ERROR: Final = "TransientTransactionError"
STALE_CODES: Final = frozenset({int(Code.STALE_CONFIG), int(Code.STALE_DB_VERSION)})
"""Errors which mean that a request has not run, so that a router sends it again."""
SNAPSHOT_CODES: Final = frozenset(
    {
        int(Code.MIGRATION_CONFLICT),
        int(Code.SNAPSHOT_TOO_OLD),
        int(Code.SNAPSHOT_UNAVAILABLE),
        int(Code.STALE_CHUNK_HISTORY),
    }
)
PLACEMENT_CHANGED: Final = "placementChanged"
"""A field of the error with which a shard refuses a snapshot that is older than its placement."""
_TRANSIENT_CODES: Final = frozenset(
    {
        int(Code.LOCK_TIMEOUT),
        int(Code.NO_SUCH_TRANSACTION),
        int(Code.PREPARED_TRANSACTION_IN_PROGRESS),
        *SNAPSHOT_CODES,
        *STALE_CODES,
        int(Code.WRITE_CONFLICT),
    }
)


def after_effect(error: MongoError) -> MongoError:
    """Return the error of a request that has had an effect, which no router takes for "not run"."""
    if error.code not in STALE_CODES:
        return error
    return MongoError(Code.QUERY_PLAN_KILLED, error.message, labels=error.labels)


def is_transient(code: int) -> bool:
    """Return whether a transaction that failed with this code may succeed if it is rerun."""
    return code in _TRANSIENT_CODES or code in RETRYABLE_CODES


RESUMABLE_CHANGE_STREAM_ERROR: Final = "ResumableChangeStreamError"
_LOST_CHANGE_STREAM: Final = "NonResumableChangeStreamError"
_LOST_CODES: Final = frozenset(
    {int(Code.CHANGE_STREAM_FATAL_ERROR), int(Code.CHANGE_STREAM_HISTORY_LOST)}
)
_RESUMABLE_CODES: Final = OUTAGE_CODES | {
    int(Code.QUERY_PLAN_KILLED),
    int(Code.READ_CONCERN_MAJORITY_NOT_AVAILABLE_YET),
    int(Code.RETRY_CHANGE_STREAM),
    int(Code.STALE_CONFIG),
    int(Code.STALE_DB_VERSION),
    int(Code.STALE_EPOCH),
    int(Code.STALE_SHARD_VERSION),
}


def with_stream_label(error: MongoError) -> MongoError:
    """Label a change stream's error as resumable or non-resumable, if its code is either."""
    if error.code in _LOST_CODES:
        label = _LOST_CHANGE_STREAM
    elif error.code in _RESUMABLE_CODES:
        label = RESUMABLE_CHANGE_STREAM_ERROR
    else:
        return error
    return error if label in error.labels else _with_label(error, label)


def _is_change_stream(body: Document) -> bool:
    pipeline = body.get("pipeline")
    return (
        type(pipeline) is list
        and bool(pipeline)
        and type(pipeline[0]) is dict
        and "$changeStream" in pipeline[0]
    )


def _label(code: int, body: Document) -> str | None:
    """Return the write or transaction label for an error code, or None."""
    if "txnNumber" not in body:
        return None
    if "autocommit" not in body:
        return RETRYABLE_WRITE_ERROR if code in RETRYABLE_CODES else None
    if code in RETRYABLE_CODES and next(iter(body)) in ENDING:
        return RETRYABLE_WRITE_ERROR
    return TRANSIENT_TRANSACTION_ERROR if is_transient(code) else None


def labeled(error: Exception, body: Document) -> Exception:
    """Return the error with the label that applies to this command, if any.

    The argument is never modified, because several requests may fail with the same error object.
    """
    if not isinstance(error, MongoError):
        return error
    if "aggregate" in body and _is_change_stream(body):
        return with_stream_label(error)
    if error.code == Code.NO_SUCH_TRANSACTION and "writeConcernError" in error.extra:
        return error  # another primary may have committed it, so a rerun is unsafe
    label = _label(error.code, body)
    return error if label is None or label in error.labels else _with_label(error, label)


def _with_label(error: MongoError, label: str) -> MongoError:
    labels = (*error.labels, label)
    copy = MongoError(error.code, error.message, labels=labels, extra=error.extra)
    copy.__cause__ = error
    return copy
