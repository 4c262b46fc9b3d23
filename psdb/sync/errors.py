"""Error handling of a sync: fatal errors, and the transient ones that are retried."""

from __future__ import annotations

from typing import Final

from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

from psdb.terminal.errors import CommandError
from psdb_base.errors import Code

_TRANSIENT: Final = frozenset(
    {
        # A server is unreachable.
        Code.FAILED_TO_SATISFY_READ_PREFERENCE,
        Code.HOST_NOT_FOUND,
        Code.HOST_UNREACHABLE,
        Code.NETWORK_TIMEOUT,
        Code.SOCKET_EXCEPTION,
        # The primary is changing.
        Code.EXCEEDED_TIME_LIMIT,
        Code.INTERRUPTED_AT_SHUTDOWN,
        Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
        Code.NOT_PRIMARY_NO_SECONDARY_OK,
        Code.NOT_PRIMARY_OR_SECONDARY,
        Code.NOT_WRITABLE_PRIMARY,
        Code.PRIMARY_STEPPED_DOWN,
        Code.READ_CONCERN_MAJORITY_NOT_AVAILABLE_YET,
        Code.SHUTDOWN_IN_PROGRESS,
        Code.WRITE_CONCERN_FAILED,
        # A cursor was lost.
        Code.CAPPED_POSITION_LOST,
        Code.CURSOR_KILLED,
        Code.CURSOR_NOT_FOUND,
        Code.QUERY_PLAN_KILLED,
        # Routing information is stale.
        Code.STALE_CONFIG,
        Code.STALE_EPOCH,
        Code.STALE_SHARD_VERSION,
    }
)


class SyncError(CommandError):
    """The sync cannot continue. The message is shown to the user."""


class ExposureError(SyncError):
    """A rename may have moved values out of the reach of `--mask`, `--omit` or `--exclude`."""

    def __init__(self, exposures: list[str]) -> None:
        super().__init__(
            "\n".join(exposures) + "\nThose documents were not copied. Start a new sync whose "
            "--mask, --omit or --exclude has the new name, or copy them with "
            "`psdb sync resume --allowRenames`"
        )


def is_transient(error: PyMongoError) -> bool:
    """Return whether an error is caused by a failover, a restart or the network."""
    if isinstance(error, OperationFailure):
        return error.code in _TRANSIENT
    return isinstance(error, ConnectionFailure)


class CreationError(SyncError):
    """The target rejects the creation of a collection."""

    def __init__(self, ns: str, reason: str) -> None:
        super().__init__(
            f"the target cannot create {ns} ({reason}): change or drop it on the source, and resume"
        )
        self.reason = reason


def rejection(error: OperationFailure) -> str:
    """Return the server's message for a permanent error. A transient error is raised again."""
    if is_transient(error):
        raise error
    return str((error.details or {}).get("errmsg", error))
