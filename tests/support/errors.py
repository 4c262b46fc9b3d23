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
