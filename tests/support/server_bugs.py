"""Bugs of servers, as their logs tell of them: no test passes that has shown one.

A server answers a bug of its own with InternalError (code 1) and writes where it arose. Many tests
expect an error of some kind, or look at no answer, and would not notice: so the logs of all servers
that run are read when a test has ended.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

_BUG = re.compile(
    rb'.*"id":(?:20883|23000),.*|(?:Task exception was never retrieved|Traceback \(most recent).*'
)
"""Lines about a handler's bug, and what Python writes of tasks that end with an error."""
_SHOWN_BYTES = 4000


class Logs:
    """The logs of the servers that run, or ran until a moment ago."""

    def __init__(self) -> None:
        self._watched: dict[Path, Callable[[], bool]] = {}
        self._read: dict[Path, int] = {}

    def watch(self, files: Path, is_running: Callable[[], bool]) -> None:
        """Read these files, whose name may be a pattern, for as long as a server writes them."""
        self._watched[files] = is_running

    def bugs(self) -> list[str]:
        """Return what has been written about bugs since the last call."""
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
            file.seek(start if start < size else 0)  # a rotated one begins anew
            text = file.read()
        self._read[path] = size
        return [
            f"{path.name}: {text[match.start() : match.start() + _SHOWN_BYTES].decode()}"
            for match in _BUG.finditer(text)
        ]


LOGS = Logs()
