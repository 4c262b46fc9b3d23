"""Reads the stretches without a pause that PSDB's servers have logged as stalls."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import NamedTuple

FLAGS = ("--setParameter", "stallLogMillis=10")
"""With these, a server logs every stretch above 10 ms."""
MILLIS_MAX = 25
"""The target for ordinary documents."""


class Stretch(NamedTuple):
    millis: int
    cause: str

    def __str__(self) -> str:
        return f"{self.millis} ms in {self.cause}" if self.millis else "none above 10 ms"


class StallLog:
    """The files `*.log` below a directory, which are read from where the last call has ended."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._offsets: dict[Path, int] = {}

    def stretches(self) -> list[Stretch]:
        """Return the new stretches, longest first."""
        time.sleep(0.05)  # a thread writes the log
        found = []
        for path in (*self._directory.glob("*.log"), *self._directory.glob("*/*.log")):
            with path.open("rb") as log:
                log.seek(self._offsets.get(path, 0))
                found += [json.loads(row)["attr"] for row in log if b"Event loop stalled" in row]
                self._offsets[path] = log.tell()
        return sorted((Stretch(one["cpuMillis"], _cause(one)) for one in found), reverse=True)

    def longest(self) -> Stretch:
        return max(self.stretches(), default=Stretch(0, ""))


def _cause(stall: dict) -> str:
    names = (".".join(name.replace(".<locals>", "").split(".")[-2:]) for name in stall["stack"])
    return " < ".join(names)
