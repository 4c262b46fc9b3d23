"""Importing the server code, which is most of a server's startup time."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from psdb_world import collector

_UNUSED: Final = ("better_exceptions", "rich", "twisted")
"""structlog imports these if they are installed, for renderers that PSDB does not use."""


@contextmanager
def importing_server() -> Iterator[None]:
    """Speed up the imports of a process that is about to become a server."""
    hidden = [name for name in _UNUSED if name not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]
    try:
        with collector.permanent():
            yield
    finally:
        for name in hidden:
            del sys.modules[name]
