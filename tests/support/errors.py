"""Assertions about the errors that a server returns."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from pymongo.errors import NotPrimaryError, OperationFailure


def code_of(call: Callable[..., object], /, *arguments: Any, **options: Any) -> int | None:
    """Make a driver call that must fail, and return the server's error code."""
    with pytest.raises((NotPrimaryError, OperationFailure)) as caught:
        call(*arguments, **options)
    error = caught.value
    return error.code if isinstance(error, OperationFailure) else error.details["code"]


def interruption_code(command: dict[str, Any], reply: dict[str, Any]) -> int:
    """Return the code with which a router reports that a command of one statement was stopped."""
    is_write = next(iter(command)) in ("insert", "update", "delete")
    assert (reply["ok"], "writeErrors" in reply) == (is_write, is_write), reply
    (error,) = reply["writeErrors"] if is_write else [reply]
    return error["code"]
