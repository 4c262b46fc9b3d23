"""Waiting for file descriptors to become readable, using `poll`.

`select.select` rejects descriptors of 1024 and above, which a busy server has.
"""

from __future__ import annotations

import select
from collections.abc import Iterable
from typing import Protocol


class File(Protocol):
    """An object with a file descriptor."""

    def fileno(self) -> int: ...


def readable(files: Iterable[File], timeout_seconds: float) -> set[int]:
    """Wait up to the timeout; return the descriptors that are readable or closed."""
    poll = select.poll()
    for file in files:
        poll.register(file.fileno(), select.POLLIN)
    return {number for number, _ in poll.poll(timeout_seconds * 1000)}
