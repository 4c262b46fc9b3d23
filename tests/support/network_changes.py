"""Keeps browser tests apart from tests that change the machine's network addresses.

Chromium aborts all its requests, also those to the loopback address, with `ERR_NETWORK_CHANGED`
when any interface gains or loses an address.
"""

from __future__ import annotations

import fcntl
from collections.abc import Generator
from pathlib import Path

import pytest


@pytest.hookimpl(wrapper=True, tryfirst=True)  # outermost, so that waiting uses up no timeout
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    with Path(__file__).open() as lock:
        if item.get_closest_marker("changes_network"):
            fcntl.flock(lock, fcntl.LOCK_EX)
        elif "browser" in getattr(item, "fixturenames", ()):
            fcntl.flock(lock, fcntl.LOCK_SH)
        return (yield)
