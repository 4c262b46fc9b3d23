"""The errors with which the host answers a script's call."""

from __future__ import annotations


class NamedError(Exception):
    """An error that has this name and these fields in JavaScript."""

    def __init__(self, name: str, message: str, **fields: object) -> None:
        super().__init__(message)
        self.name, self.fields = name, fields


class UnsupportedError(NamedError):
    """The call might succeed in mongosh, so the script ends; see `api/refusals.js`."""

    def __init__(self, message: str) -> None:
        super().__init__("UnsupportedError", message)
