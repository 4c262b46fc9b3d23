"""Scans server logs for internal errors, so that a test cannot pass while a server hits a bug.

A server answers an unexpected exception with InternalError (1) and logs its origin. Many tests
expect some error or ignore the reply, and would not notice. The logs of all running servers are
therefore checked after each test.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

_BUG = re.compile(
    rb'(?:"id":(?:20436|20883|23000),|Task exception was never retrieved|Traceback \(most recent).*'
)
"""Matches an internal error, a missing grant, an unretrieved exception, or a traceback."""
_SHOWN_BYTES = 4000


class Logs:
    """The logs of the servers that are running or have exited since the last check."""

    def __init__(self) -> None:
        self._watched: dict[Path, Callable[[], bool]] = {}
        self._read: dict[Path, int] = {}

    def watch(self, files: Path, is_running: Callable[[], bool]) -> None:
        """Watch the files that match a path or glob pattern, until `is_running` returns false."""
        self._watched[files] = is_running

    def bugs(self) -> list[str]:
        """Return the internal errors logged since the previous call."""
        found = []
        for files, is_running in list(self._watched.items()):
            ended = not is_running()
            for path in files.parent.glob(files.name):
                found += self._bugs_in(path)
            if ended:
                del self._watched[files]
        return found

    def _bugs_in(self, path: Path) -> list[str]:
        start, size = self._read.get(path, 0), path.stat().st_size
        if size == start:
            return []
        with path.open("rb") as file:
            file.seek(start if start < size else 0)  # a rotated log starts at 0
            text = file.read()
        self._read[path] = size
        lines = [text.rfind(b"\n", 0, match.start()) + 1 for match in _BUG.finditer(text)]
        return [f"{path.name}: {text[line : line + _SHOWN_BYTES].decode()}" for line in lines]


LOGS = Logs()
