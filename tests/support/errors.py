"""Assertions about the errors that a server returns."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from pymongo.errors import OperationFailure


def code_of(call: Callable[..., object], /, *arguments: Any, **options: Any) -> int | None:
    """Make a driver call that must fail, and return the server's error code."""
    with pytest.raises(OperationFailure) as caught:
        call(*arguments, **options)
    return caught.value.code
