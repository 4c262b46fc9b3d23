"""The meaning of a path that a user gives."""

from __future__ import annotations

import os


def with_home_expanded(path: str) -> str:
    """Expand a leading `~`, unless a file has that name. A shell leaves it in `--dbpath=~/data`."""
    return path if os.path.lexists(path) else os.path.expanduser(path)  # noqa: PTH111 -- never raises
