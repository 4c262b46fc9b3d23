"""`MongoError`, the only exception that becomes an error reply.

A `MongoError` is an expected failure caused by the client or the cluster. It carries a code from
`psdb_base.codes` and MongoDB's message. An `AssertionError` is a bug in PSDB; it is always logged
as an error and reported as InternalError (1). `psdb_server.dispatch.replies` is the only module
that converts errors to replies.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from contextlib import contextmanager
from copy import copy
from typing import Any, Final, Self

from psdb_base.codes import CODE_NAMES, Code

__all__ = [
    "Code",
    "MongoError",
    "code_name",
    "error_context",
    "is_interruption",
    "without_traceback",
]


def code_name(code: int) -> str:
    """Return MongoDB's name for an error code, or `Location<n>` if it has none."""
    return CODE_NAMES.get(code) or f"Location{code}"


class MongoError(Exception):
    """An error that is reported to the client.

    Args:
        code: A MongoDB error code, either named (`Code.BAD_VALUE`) or a location code (40324).
        message: The `errmsg` of the reply.
        labels: Error labels such as `RetryableWriteError`.
        extra: Additional reply fields, such as `keyPattern`, `keyValue` and `errInfo`.
    """

    def __init__(
        self,
        code: int,
        message: str,
        *,
        labels: tuple[str, ...] = (),
        extra: dict[str, Any] | None = None,
    ) -> None:
        super().__init__(message)
        self.code = int(code)
        self.message = message
        self.labels = labels
        self.extra = extra or {}

    def with_context(self, context: str) -> Self:
        """Return a copy of the error with `context` prefixed to its message.

        The original is not modified, because a stored error (a disk failure, for example) is raised
        repeatedly.
        """
        error = copy(self)
        error.message = f"{context} :: caused by :: {self.message}"
        error.args = (error.message,)
        return error

    def copy(self) -> Self:
        """Return a copy of a stored error, to be raised in its place.

        Raising the stored error itself would attach a traceback that keeps the caller's frames
        alive.
        """
        return copy(self)

    def __copy__(self) -> Self:
        error = type(self).__new__(type(self))
        error.__dict__.update(self.__dict__)
        return error

    @property
    def code_name(self) -> str:
        return code_name(self.code)

    def __str__(self) -> str:
        return f"{self.code_name} ({self.code}): {self.message}"


_INTERRUPTIONS: Final = frozenset(
    (
        Code.CLIENT_DISCONNECT,
        Code.INTERRUPTED,
        Code.INTERRUPTED_AT_SHUTDOWN,
        Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
        Code.MAX_TIME_MS_EXPIRED,
    )
)


def is_interruption(error: MongoError) -> bool:
    """Return whether an error ends the whole operation, as opposed to concerning one document."""
    return error.code in _INTERRUPTIONS


@contextmanager
def error_context(context: str, *, but: Container[int] = ()) -> Iterator[None]:
    """Prefix `context` to the message of any `MongoError` raised in the block.

    Errors whose code is in `but` pass through unchanged.
    """
    try:
        yield
    except MongoError as error:
        if error.code in but:
            raise
        raise error.with_context(context) from error


def without_traceback[E: BaseException](error: E) -> E:
    """Clear the tracebacks of a stored or handled error and of its causes, and return it.

    A frame that holds the error in a variable forms a reference cycle with the error's traceback.
    The cycle often keeps a whole message in memory until the garbage collector runs.
    """
    chain: list[BaseException] = [error]
    for current in chain:  # the list grows during iteration
        current.__traceback__ = None
        for cause in (current.__cause__, current.__context__):
            if cause is not None and not any(cause is known for known in chain):
                chain.append(cause)
    return error
