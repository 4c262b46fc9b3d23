"""Errors of API calls, which `web` maps to HTTP statuses."""

from typing import Final

HOW_TO_WRITE: Final = (
    "start it with --allowWrites (psdb up: --dashboardWrites), and open the editing URL"
)


class BadRequestError(Exception):
    """An API call is invalid or not permitted. The message is shown to the user."""


class LoginRequiredError(Exception):
    """The cluster requires authentication, and the browser has no valid session."""


class ReadOnlyError(Exception):
    """An API call edits data, and the browser has neither a login nor the edit token."""


class TokenRequiredError(Exception):
    """The dashboard has access that a visitor may lack, and the browser has no token."""
