"""Errors of API calls, which `web` maps to HTTP statuses, and their wording."""

from __future__ import annotations

import re
from typing import Final

from pymongo.errors import OperationFailure, PyMongoError, ServerSelectionTimeoutError, WriteError

from psdb.terminal.messages import error_summary
from psdb.transfer.importing.rejections import describe_rejection
from psdb_base.errors import Code
from psdb_server.auth.pipeline_rules import SOURCE_STAGES

_REFUSAL: Final = re.compile(r"not authorized on (\S+) to execute command \{ (\w+):")
_FIRST_STAGE: Final = re.compile(r"pipeline: \[ \{ (\$\w+):")
_NO_MEMBER: Final = re.compile(
    r'host matching read preference \{ ?mode: "(\w+)".*? for set ([^\s,]+)'
)
_NO_PRIMARY: Final = ('No replica set members match selector "Primary()"', "No primary available")


class BadRequestError(Exception):
    """An API call is invalid or not permitted. The message is shown to the user."""


class WritingQueryError(BadRequestError):
    """A call that only reads was given a pipeline that writes. The page may offer to run it."""


class IncompleteChangeError(Exception):
    """A change failed, and some or all of it may have been made. The message says what is known.

    Attributes:
        fields: Further fields of the response.
    """

    def __init__(self, message: str, **fields: str) -> None:
        super().__init__(message)
        self.fields = fields


class OutdatedError(Exception):
    """The subject of a change is no longer what the page has shown. Nothing was changed.

    Attributes:
        asks_again: The dialog can show the current state, and ask again.
    """

    def __init__(self, message: str, *, asks_again: bool = True) -> None:
        super().__init__(message)
        self.asks_again = asks_again


class LoginRequiredError(Exception):
    """The cluster requires authentication. The message, if any, says why a session has ended."""


class ReadOnlyError(Exception):
    """An API call edits data, and the browser has neither a login nor the edit token."""


class TokenRequiredError(Exception):
    """The dashboard has access that a visitor may lack, and the browser has no token."""


def is_refusal(error: BaseException) -> bool:
    """Return whether a server has rejected the user's credentials or privileges."""
    codes = Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED
    return isinstance(error, OperationFailure) and error.code in codes


def describe_failure(error: PyMongoError) -> str:
    """Return a driver's error for the page. A refusal omits the text of the command."""
    if isinstance(error, WriteError):
        return describe_rejection(error.details or {"errmsg": error})
    if refusal := _REFUSAL.match(str(error)):
        stage = _FIRST_STAGE.search(str(error))
        action = stage[1] if stage and stage[1] in SOURCE_STAGES else refusal[2]
        return f"this user is not authorized to run {action} on {refusal[1]}"
    if missing := _NO_MEMBER.search(str(error)):
        lack = "has no primary" if missing[1] == "primary" else "has no member that answers"
        return f"the replica set {missing[2]} {lack}"
    if error.timeout and not isinstance(error, ServerSelectionTimeoutError):
        return "no answer within the time limit"
    if str(error).startswith(_NO_PRIMARY):
        return "the replica set has no primary"
    return error_summary(error)
