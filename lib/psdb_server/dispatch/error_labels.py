"""Error labels: what a driver may do about an error.

A driver sends a retryable write again only after it lost the connection, or when the error says so
by its label; the server adds the label, a router included (drivers' "Retryable Writes").
"""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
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
"""After these a write may have been carried out or not, and sending it again is safe and useful."""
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
"""With these goes the `topologyVersion`: a client learns whether it knows of the change already."""
ORDERED_CHANGE_CODES: Final = STATE_CHANGE_CODES - {
    int(Code.INTERRUPTED_AT_SHUTDOWN),
    int(Code.SHUTDOWN_IN_PROGRESS),
}
"""Those with which it goes when `failCommand` has made the error."""


TRANSIENT_TRANSACTION_ERROR: Final = "TransientTransactionError"
_TRANSIENT_CODES: Final = frozenset(
    {
        int(Code.LOCK_TIMEOUT),
        int(Code.NO_SUCH_TRANSACTION),
        int(Code.PREPARED_TRANSACTION_IN_PROGRESS),
        int(Code.SNAPSHOT_TOO_OLD),
        int(Code.SNAPSHOT_UNAVAILABLE),
        int(Code.STALE_CONFIG),
        int(Code.STALE_DB_VERSION),
        int(Code.WRITE_CONFLICT),
    }
)


def is_transient(code: int) -> bool:
    """Tell whether a transaction that failed by an error may do well when it is run again."""
    return code in _TRANSIENT_CODES or code in RETRYABLE_CODES


RESUMABLE_CHANGE_STREAM_ERROR: Final = "ResumableChangeStreamError"
_LOST_CHANGE_STREAM: Final = "NonResumableChangeStreamError"
_LOST_CODES: Final = frozenset(
    {int(Code.CHANGE_STREAM_FATAL_ERROR), int(Code.CHANGE_STREAM_HISTORY_LOST)}
)
_RESUMABLE_CODES: Final = RETRYABLE_CODES | {
    int(Code.FAILED_TO_SATISFY_READ_PREFERENCE),
    int(Code.QUERY_PLAN_KILLED),
    int(Code.READ_CONCERN_MAJORITY_NOT_AVAILABLE_YET),
    int(Code.RETRY_CHANGE_STREAM),
    int(Code.STALE_CONFIG),
    int(Code.STALE_DB_VERSION),
    int(Code.STALE_EPOCH),
    int(Code.STALE_SHARD_VERSION),
}


def with_stream_label(error: MongoError) -> MongoError:
    """Return an error of a change stream with the label that tells whether it may be resumed."""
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
    """Return the label that an error of a command gets."""
    if "txnNumber" not in body:
        return None
    if "autocommit" not in body:
        return RETRYABLE_WRITE_ERROR if code in RETRYABLE_CODES else None
    if code in RETRYABLE_CODES and next(iter(body)) in ENDING:
        return RETRYABLE_WRITE_ERROR
    return TRANSIENT_TRANSACTION_ERROR if is_transient(code) else None


def labelled(error: Exception, body: Document) -> Exception:
    """Return an error with the label that tells a driver what it may do; most are as they are.

    The error given is left alone: several requests may have failed by the same one.
    """
    if not isinstance(error, MongoError):
        return error
    if "aggregate" in body and _is_change_stream(body):
        return with_stream_label(error)
    if error.code == Code.NO_SUCH_TRANSACTION and "writeConcernError" in error.extra:
        return error  # another primary may have committed it: it must not be run again
    label = _label(error.code, body)
    return error if label is None or label in error.labels else _with_label(error, label)


def _with_label(error: MongoError, label: str) -> MongoError:
    labels = (*error.labels, label)
    known = MongoError(error.code, error.message, labels=labels, extra=error.extra)
    known.__cause__ = error
    return known
